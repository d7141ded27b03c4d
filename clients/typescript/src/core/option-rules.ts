// How options are checked. A mistake is rejected if it would fail later, or can lose or repeat a write or expose data.
// Any other mistake is a warning, because released programs may contain it. No message shows a value, which can be a
// secret or a URL.
import { ConfigurationError } from '../database/errors.js';
import { DEFAULT_SCHEMA } from '../database/statements.js';
import { withEntry } from '../support/troubleshooting.js';
import { warnOnce } from '../support/warnings.js';

export const INVALID = Symbol('INVALID');

export interface Rule {
  /** Completes the sentence "The option must be". */
  expected: string;
  /** Returns the value in its declared type, or `INVALID`. */
  read: (value: unknown) => unknown;
  /** Returns what an invalid value counts as, which a warning shows; undefined for the default; or `INVALID`. */
  tolerate?: (value: unknown) => unknown;
  /** What selects the default, unless `null` and `undefined` both do. */
  unset?: 'undefined' | 'omitted' | 'never';
  /** Set if ignoring the option can lose or repeat a write or expose data. A misspelled name is then rejected. */
  essential?: { default?: unknown };
}

/** The compiler requires a rule for each option. */
export type Rules<Options> = Record<keyof Options, Rule>;

type ErrorType = new (message: string) => Error;

/** Returns a rule that accepts the values for which `isValid` is truthy. */
export const when = (expected: string, isValid: (value: unknown) => unknown): Rule => ({
  expected,
  read: (value) => (isValid(value) ? value : INVALID),
});

/** Makes a rule ignore an invalid value, with a warning, instead of rejecting it. */
export const lenient = (rule: Rule): Rule => ({ ...rule, tolerate: () => undefined });

/** Marks an option that is unsafe to ignore, so that a misspelling of its name is rejected. */
export const essential = (rule: Rule, defaultValue?: unknown): Rule => ({
  ...rule,
  essential: { default: defaultValue },
});

/** Converts a number, bigint or numeric string, such as an environment variable. Returns NaN for anything else. */
export const toNumber = (value: unknown): number =>
  typeof value === 'number' || typeof value === 'bigint' || (typeof value === 'string' && value.trim())
    ? Number(value)
    : NaN;

export const numeric = (expected: string, isValid: (value: number) => boolean, convert = toNumber): Rule => ({
  expected,
  read: (value) => (isValid(convert(value)) ? convert(value) : INVALID),
});

export const milliseconds = (min: number, max: number): Rule =>
  numeric(`a number of milliseconds from ${min} to ${max}`, (ms) => ms >= min && ms <= max);

export const isName = (value: unknown): value is string => typeof value === 'string' && /^[^\0]+$/.test(value);

export const FUNCTION = when('a function', (value) => typeof value === 'function');
export const FLAG: Rule = { ...when('true or false', (value) => typeof value === 'boolean'), tolerate: Boolean };

/** Returns one value in its declared type, or undefined for the default. */
export function readValue<T>(name: string, value: T, rule: Rule, Rejection: ErrorType = ConfigurationError): T {
  const plain = rule.read(value);
  if (plain !== INVALID) return plain as T;
  const problem = `${name} must be ${rule.expected}`;
  const used = rule.tolerate ? rule.tolerate(value) : INVALID;
  if (used === INVALID) throw new Rejection(withEntry(problem, 'an-option-is-rejected'));
  warnOfOption(`${problem}; the value ${used === undefined ? 'is ignored' : `counts as ${used}`}`);
  return used as T;
}

/** Returns the options that are set, in their declared types. `caller` names the function or adapter in messages. */
export function readOptions<Options extends object>(
  caller: string,
  options: Options | undefined,
  rules: Rules<Options>,
  Rejection: ErrorType = ConfigurationError,
): Options {
  if (options != null && typeof options !== 'object') {
    // A callback in this position, such as `record`, would never run. With a schema's name, the default would be used.
    const isSchema = 'schema' in rules && typeof options === 'string' && options !== DEFAULT_SCHEMA;
    const rule = when(isSchema ? "an object, such as { schema: 'keys' }" : 'an object', () => false);
    const isHarmful = isSchema || typeof options === 'function';
    options = readValue(`the options of ${caller}`, options, isHarmful ? rule : lenient(rule), Rejection);
  }
  const given = (options ?? {}) as Record<string, unknown>;
  const result: Record<string, unknown> = {};
  for (const name in rules) {
    const [rule, value] = [rules[name], given[name]];
    if (!isUnset(rule, value, name in given)) result[name] = readValue(name, value, rule, Rejection);
  }
  for (const name of Object.keys(given)) {
    if (Object.hasOwn(rules, name)) continue;
    const meant = Object.keys(rules).find((known) => isMisspelling(name, known)) as keyof Options & string;
    const advice = meant ? `write ${meant}` : `its options are ${Object.keys(rules).join(', ')}`;
    const problem = `${name} is not an option of ${caller}; ${advice}`;
    if (meant && losesProtection(name, given[name], meant, rules[meant], result[meant])) {
      throw new Rejection(withEntry(problem, 'an-option-is-rejected'));
    }
    warnOfOption(problem);
  }
  return result as Options;
}

/** Whether the value selects the option's default. `isGiven` says that the property exists. */
function isUnset({ unset }: Rule, value: unknown, isGiven: boolean): boolean {
  if (!unset) return value == null;
  return unset === 'undefined' ? value === undefined : unset === 'omitted' && !isGiven;
}

/** Whether ignoring the value of a misspelled option does harm. `actual` is the value under the name `meant`. */
function losesProtection(name: string, value: unknown, meant: string, rule: Rule, actual: unknown): boolean {
  if (!rule.essential || value == null || value === (actual ?? rule.essential.default)) return false;
  const isSet = actual !== undefined;
  // The application's own members include `pool2` with `pool`, `MODE: 'production'` with `mode`, and a similar word
  // with another kind of value, such as `model` or `scopes`. For a flag, any value can be meant to override `actual`.
  if (isSet && name.replace(/_?[\dA-Z]$/, '') === meant) return false;
  return rule.read(value) !== INVALID || (bare(name) === bare(meant) && (!isSet || typeof actual === 'boolean'));
}

/** Removes what differs between the packages' spellings: case, separators and the unit. */
const bare = (name: string): string => name.toLowerCase().replace(/[_-]|ms$/g, '');

/** Whether the names differ by at most one letter that is missing, added, wrong, or swapped with the next. */
function isMisspelling(name: string, known: string): boolean {
  const [a, b] = [bare(name), bare(known)];
  let at = 0;
  while (at < a.length && a[at] === b[at]) at++;
  const sameAfter = (inA: number, inB: number) => a.slice(at + inA) === b.slice(at + inB);
  const isSwap = a[at] === b[at + 1] && a[at + 1] === b[at] && sameAfter(2, 2);
  return isSwap || sameAfter(1, 1) || sameAfter(1, 0) || sameAfter(0, 1);
}

/** Warns once per process about an option. It is a process warning, because `log` may not be usable yet. */
export const warnOfOption = (problem: string): void => warnOnce(withEntry(problem, 'an-option-is-rejected'));
