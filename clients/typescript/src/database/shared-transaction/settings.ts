// A transaction-local setting lasts until the real COMMIT, and all clients share one session. This finds the queries
// that would see a value that was not meant for them.
import type { Step } from '../batch.js';
import type { Assignment } from '../sql-text/commands.js';

interface Change {
  position: number;
  /** Undefined if only the server can compute it, and '' for the setting's default. */
  value?: string;
  /** The handler's transaction or client with which the value should end. Without one, it is meant for all queries. */
  holder?: object;
  isLocal: boolean;
}

const COMPUTED = 'a setting with a computed name';
const ACCESS_SETTINGS = new Set([
  'role',
  'session_authorization',
  'search_path',
  'row_security',
  'session_replication_role',
]);
/** The prefixes of extensions' settings that do not count as deciding access. */
const TUNING_PREFIXES = /^((pg_)?idempotency|auto_explain|hnsw|ivfflat|pg_hint_plan|pg_trgm)\./;

/**
 * Whether the setting can affect which rows a query may access. Row security policies and triggers read custom
 * settings. Timeouts and planner settings expose nothing.
 */
const decidesAccess = (name: string): boolean =>
  name === COMPUTED || ACCESS_SETTINGS.has(name) || (name.includes('.') && !TUNING_PREFIXES.test(name));

export class Settings {
  /** The value of `role` when the key was reserved. */
  reservingRole?: string;

  private readonly changes = new Map<string, Change[]>();

  /**
   * Notes a change of a setting that affects access or durability. `position` is the number of the statement. Without
   * `holder`, the value is meant to last.
   */
  assign({ name = COMPUTED, value, isLocal }: Assignment, position: number, holder?: object): void {
    if (name !== 'synchronous_commit' && !decidesAccess(name)) return;
    const changes = this.changes.get(name) ?? [];
    changes.push({ position, value: name === COMPUTED ? undefined : value, holder, isLocal });
    this.changes.set(name, changes);
  }

  /** Discards the changes after `position`, which a rollback to a savepoint has undone. */
  undo(position: number): void {
    for (const changes of this.changes.values()) while ((changes.at(-1)?.position ?? 0) > position) changes.pop();
  }

  /**
   * Stops treating a released client's settings as private to it. The session values of a client that returns to the
   * pool can reach any later query, with or without a key.
   */
  release(client: object): void {
    for (const changes of this.changes.values()) {
      for (const change of changes) if (change.holder === client) change.holder = undefined;
    }
  }

  /**
   * Returns the name of a setting whose value a query of this client and block would get from another client or block.
   * A change is intended for the query if its client or block holds it, or if it has no holder.
   */
  leakedInto(client: object, block?: object): string | undefined {
    const isIntended = ({ holder }: Change) => !holder || holder === client || holder === block;
    for (const [name, changes] of this.changes) {
      const actual = changes.at(-1);
      if (!actual || isIntended(actual) || !decidesAccess(name)) continue;
      // Another holder's value is harmless if it equals the intended one, which is the default ('') if none was set. A
      // computed value (undefined) cannot be compared, so it counts as different.
      const intended = changes.findLast(isIntended) ?? { value: '' };
      if (actual.value === undefined || actual.value !== intended.value) return name;
    }
  }

  /** Makes the statements run in `reservingRole`, and then restores the handler's role for its deferred triggers. */
  inReservingRole(steps: Step[]): Step[] {
    if (!this.reservingRole || !(this.changes.has('role') || this.changes.has(COMPUTED))) return steps;
    const copy = (from: string, to: string) => ({
      text: `SELECT pg_catalog.set_config('${to}', pg_catalog.current_setting('${from}'), true)`,
    });
    const enter = { text: "SELECT pg_catalog.set_config('role', $1, true)", values: [this.reservingRole] };
    return [copy('role', 'pg_idempotency.role'), enter, ...steps, copy('pg_idempotency.role', 'role')];
  }

  /** The statements that keep one of the handler's transactions from making the COMMIT of all others less durable. */
  beforeCommit(): Step[] {
    const actual = this.changes.get('synchronous_commit')?.at(-1);
    const isWeaker = actual?.isLocal && actual.holder && actual.value !== 'on' && actual.value !== 'remote_apply';
    return isWeaker ? [{ text: 'SET LOCAL synchronous_commit TO DEFAULT' }] : [];
  }
}
