// The arguments of Express's `next`.

export const isNextError = (value: unknown): boolean => Boolean(value) && value !== 'route' && value !== 'router';

/** `next` would take an empty rejection for success. */
export const toError = (rejection: unknown): unknown => rejection || new Error('Rejected promise');
