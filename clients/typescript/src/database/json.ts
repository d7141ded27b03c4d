// Converts requests and responses to the JSON text that is stored.
import { types } from 'node:util';
import { hidesContent, isErrorObject, isPromise } from '../support/realms.js';
import { warnOnce } from '../support/warnings.js';
import { ConfigurationError } from './errors.js';

/** The escapes of a NUL and a lone surrogate, which jsonb rejects. The last branch skips an escaped backslash. */
const UNSTORABLE = /\\(?:u0000|ud[89a-f]..|\\)/g;

const withoutBigint = (_name: string, member: unknown): unknown =>
  typeof member === 'bigint' ? String(member) : member;

function omitted(container: string, member: unknown): string {
  const type = Object.prototype.toString.call(member).slice('[object '.length, -1);
  return `a ${container} has an object (${type}) that JSON stores as {}; convert it to an object or array, as in [...map]`;
}

/** Rejects content that would not be compared. Converting it would turn the retries of stored requests into mismatches. */
export const requestJson = (request: unknown): string =>
  JSON.stringify(request ?? null, (name, member: unknown) => {
    if (hidesContent(member)) throw new ConfigurationError(omitted('request or message', member));
    if (hasOnlyPrivateState(member)) {
      throw new ConfigurationError(
        `a request or message has an instance of ${(member as object).constructor?.name} without public fields, which ` +
          'JSON stores as {}; convert it to an object, or give it a toJSON method',
      );
    }
    if (typeof member === 'number' && !Number.isFinite(member)) {
      throw new ConfigurationError(
        `a request or message has ${member}, which JSON stores as null; convert it to a string or null`,
      );
    }
    return withoutBigint(name, member);
  });

/** Converts a Map or Set, and rejects other content that a replay would lack. */
export const responseJson = (response: unknown): string =>
  stringifyResponse(response, (message) => {
    throw new ConfigurationError(message);
  });

/** Stores as much as possible, because the provider has acted, and an error would leave its outcome unknown. */
export function providerJson(response: unknown): string {
  let json: string | undefined;
  try {
    json = stringifyResponse(response, warnOnce);
  } catch {
    json = JSON.stringify(response, withoutBigint); // The content of a Map or Set can be circular.
  }
  return json?.replace(UNSTORABLE, (escape) => (escape === '\\\\' ? escape : '\ufffd'));
}

function stringifyResponse(response: unknown, onOmission: (message: string) => void): string {
  return JSON.stringify(response ?? null, function (this: object, name, member: unknown) {
    // An error's message may be private. A callback may return the promises of its queries, as in `items.map(insert)`.
    const isExempt = !hidesContent(member) || isErrorObject(member) || (Array.isArray(this) && isPromise(member));
    if (isExempt) return withoutBigint(name, member);
    // The members of a library's object may be internal, so they are neither exposed nor a reason to fail.
    if (!isPlain(this)) warnOnce(omitted('response', member));
    else if (types.isSet(member)) return [...member];
    else if (types.isMap(member) && [...member.keys()].every(isPrimitive)) return Object.fromEntries(member);
    else onOmission(omitted('response', member));
    return member;
  });
}

/** Whether an instance has no fields, but methods or getters. Without those, it is an empty record, such as a DTO. */
function hasOnlyPrivateState(value: unknown): boolean {
  if (typeof value !== 'object' || !value || isPlain(value)) return false;
  if (ArrayBuffer.isView(value) || types.isBoxedPrimitive(value) || Object.keys(value).length) return false;
  for (let level: object = value; !isPlain(level);) {
    level = Object.getPrototypeOf(level) as object;
    if (Reflect.ownKeys(level).some((name) => name !== 'constructor')) return true;
  }
  return false;
}

const isPrimitive = (value: unknown): boolean => Object(value) !== value;

/** False for an instance of a class. It works across realms. */
const isPlain = (value: object): boolean =>
  Array.isArray(value) || !Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value);
