// Detects conflicts between transactions that share a connection, where no lock or serialization failure stops them.
import { accessOf } from '../sql-text/access.js';

/** The tables on which one of the handler's transactions relies. Its queries are parsed only if another overlaps it. */
export class TableUse {
  /** A table that another client has changed or locked, although it would have had to wait for this transaction. */
  conflict?: string;

  private readonly unparsed = new Set<string>();
  private readonly locked = new Set<string>();
  private readonly read = new Set<string>();

  add(text: string): void {
    this.unparsed.add(text);
  }

  /**
   * Sets `conflict` if another client's query would have had to wait for this transaction, or with `keepsSnapshot`,
   * affects a table that it has read. That is harmless as long as this transaction runs no further query.
   */
  async detectConflict(text: string, keepsSnapshot: () => Promise<boolean>): Promise<void> {
    const { locks, writes, tables } = accessOf(text);
    if (!locks && !writes) return;
    for (const own of this.unparsed) {
      const access = accessOf(own);
      for (const table of access.locks ? access.tables : []) this.locked.add(table);
      for (const table of access.reads) this.read.add(table);
    }
    this.unparsed.clear();
    if (locks) this.conflict ??= tables.find((table) => this.locked.has(table));
    const shared = tables.find((table) => this.read.has(table));
    if (shared && !this.conflict && (await keepsSnapshot())) this.conflict = shared;
  }
}

/** Session-level advisory locks, which outlast a transaction. They are compared by their queries and parameters. */
export class SessionLocks {
  private readonly taken = new Map<object, Set<string>>();

  /** Tracks a query's advisory lock or unlock. Returns false if another client holds the lock that this query takes. */
  track(client: object, text: string, values: unknown[] = []): boolean {
    const call = /advisory_(un)?lock(?:_all)?\s*\(/i.exec(text);
    if (!call) return true;
    // Any unlock counts as releasing all of the client's locks.
    if (call[1]) {
      this.release(client);
      return true;
    }
    const lock = `${text.slice(call.index)} ${values.join()}`;
    this.taken.set(client, (this.taken.get(client) ?? new Set<string>()).add(lock));
    return ![...this.taken].some(([other, locks]) => other !== client && locks.has(lock));
  }

  release(client: object): void {
    this.taken.delete(client);
  }
}
