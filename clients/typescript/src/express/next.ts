// The arguments of Express's `next`.

/** A router calls `next` without an error if none of its routes has responded. */
export const isRouter = (handler: object): boolean => 'use' in handler;

export const isNextError = (value: unknown): boolean => Boolean(value) && value !== 'route' && value !== 'router';

/** `next` would take an empty rejection for success. */
export const toError = (rejection: unknown): unknown => rejection || new Error('Rejected promise');
