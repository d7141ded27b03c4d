// Stands in for real authentication and permissions in *_single.ts and *_whole.ts.

/** The bearer token is the customer's name. */
export const customerOf = (authorization?: string | null): string => authorization?.replace('Bearer ', '') ?? '';

/** Customers who have lost all access. This check precedes the adapter, so they get no replay. */
export const suspended = new Set<string>();

/** Customers who may no longer place orders. This check follows the adapter, so they still get replays. */
export const readOnly = new Set<string>();
