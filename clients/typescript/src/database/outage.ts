// Recognizes an unavailable database, and a client's timeout, in the errors of drivers and ORMs.

/** The members of an error, and those in which Sequelize and Prisma keep the driver's error. */
interface Reported {
  code?: unknown;
  message?: unknown;
  cause?: unknown;
  original?: unknown;
  originalCode?: unknown;
  errorCode?: unknown;
  meta?: { driverAdapterError?: unknown };
}

const OUTAGE_CODES = [
  // PostgreSQL: a connection failure, a shutdown or startup, too many connections.
  /^(08...|57P..|53300)$/,
  // Node.js. A server that stops removes its Unix socket, and a container's name may not resolve while it restarts.
  /^E(CONN(REFUSED|RESET|ABORTED)|PIPE|TIMEDOUT|(HOST|NET)(UNREACH|DOWN)|NOENT|NOTFOUND|AI_AGAIN)$/,
  // postgres.js. It reports CONNECTION_DESTROYED while none of its hosts is the primary.
  /^(CONNECTION_CLOSED|CONNECTION_DESTROYED|CONNECT_TIMEOUT)$/,
  // Prisma: the server is unreachable, has timed out, has closed the connection, or has too many.
  /^P(1001|1008|1017|2037)$/,
];
// These errors of node-postgres have no code.
const OUTAGE_MESSAGE = /Connection terminated (unexpectedly|due to connection timeout)$|^timeout expired$/;

/** Returns the error and those that it wraps. */
function chain(error: unknown): Reported[] {
  const errors = new Set<Reported>();
  for (let next = error as Reported | undefined; next && !errors.has(next);) {
    errors.add(next);
    next = (next.original ?? next.meta?.driverAdapterError ?? next.cause) as Reported | undefined;
  }
  return [...errors];
}

const hasText = (error: unknown, pattern: RegExp): boolean =>
  chain(error).some(({ message }) => matches(message, pattern));
const hasCode = (error: unknown, pattern: RegExp): boolean =>
  chain(error).some((each) => matches(each.originalCode ?? each.code ?? each.errorCode, pattern));
const matches = (value: unknown, pattern: RegExp): boolean => typeof value === 'string' && pattern.test(value);

/** Whether the server is unreachable for now. That excludes a closed pool and a wrong password. */
export const isOutage = (error: unknown): boolean =>
  OUTAGE_CODES.some((code) => hasCode(error, code)) || hasText(error, OUTAGE_MESSAGE);

export const isReadOnly = (error: unknown): boolean => hasCode(error, /^25006$/);

/** Whether the error is a serialization failure or a deadlock. Prisma reports both as P2034. */
export const isConflict = (error: unknown): boolean => hasCode(error, /^(40001|40P01|P2034)$/);

/** Whether a pool of node-postgres or Prisma had no connection in time. The defaults of other pools exceed the wait. */
export const isPoolTimeout = (error: unknown): boolean =>
  hasText(error, /timeout exceeded when trying to connect|Unable to start a transaction in the given time/);

/** Whether node-postgres has rejected a query because its connection had failed earlier. */
export const isBrokenClient = (error: unknown): boolean => hasText(error, /connection error and is not queryable$/);

/** Whether node-postgres's `query_timeout` has expired. Knex puts the statement before the message. */
export const isQueryTimeout = (error: unknown): boolean => hasText(error, /Query read timeout$/);
