// How options are checked. No message shows a value, which can be a secret or a URL.
import { ConfigurationError } from '../database/errors.js';
import { withEntry } from '../support/troubleshooting.js';

export interface Rule {
  /** Completes the sentence "The option must be". */
  expected: string;
  isValid: (value: unknown) => unknown;
  isRequired?: boolean;
  /** Only leaving the option out selects its default, because `undefined` suggests an unset environment variable. */
  rejectsUndefined?: boolean;
}

/** The compiler requires a rule for each option. */
export type Rules<Options> = Record<keyof Options, Rule>;

type ErrorType = new (message: string) => Error;

/** Returns a rule that accepts the values for which `isValid` is truthy. */
export const when = (expected: string, isValid: Rule['isValid']): Rule => ({ expected, isValid });

export const numeric = (expected: string, isValid: (value: number) => boolean): Rule =>
  when(expected, (value) => typeof value === 'number' && isValid(value));

export const milliseconds = (min: number, max: number): Rule =>
  numeric(`a number of milliseconds from ${min} to ${max}`, (ms) => ms >= min && ms <= max);

export const isName = (value: unknown): value is string => typeof value === 'string' && /^[^\0]+$/.test(value);

export const FUNCTION = when('a function', (value) => typeof value === 'function');
export const FLAG = when('true or false', (value) => typeof value === 'boolean');

/** Returns the value if it follows the rule. */
export function readValue<T>(name: string, value: T, rule: Rule, Rejection: ErrorType = ConfigurationError): T {
  if (rule.isValid(value)) return value;
  throw new Rejection(withEntry(`${name} must be ${rule.expected}`, 'an-option-is-rejected'));
}

/** Returns the options that are set. `caller` names the function or adapter in messages. */
export function readOptions<Options extends object>(
  caller: string,
  options: Options | undefined,
  rules: Rules<Options>,
  Rejection: ErrorType = ConfigurationError,
): Options {
  const given = (options ?? {}) as Record<string, unknown>;
  const rejection = (problem: string) =>
    new Rejection(withEntry(`${problem}; its options are ${Object.keys(rules).join(', ')}`, 'an-option-is-rejected'));
  if (typeof given !== 'object') throw rejection(`the options of ${caller} must be an object`);
  const unknown = Object.keys(given).find((name) => !Object.hasOwn(rules, name));
  if (unknown !== undefined) throw rejection(`${unknown} is not an option of ${caller}`);
  const result: Record<string, unknown> = {};
  for (const name in rules) {
    const [rule, value] = [rules[name], given[name]];
    const isSet = value !== undefined || (rule.rejectsUndefined && name in given);
    if (isSet || rule.isRequired) result[name] = readValue(name, value, rule, Rejection);
  }
  return result as Options;
}
