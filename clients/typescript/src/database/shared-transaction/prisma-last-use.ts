// Prisma 8 notes when the pool has last released each client. It probes one that it does not know, and after any failed
// probe, it destroys all those. A request's client is a new object on a connection that has just been used, so Prisma's
// listener must see it. Only its source identifies that listener: a bundler changes its name and its file.
import type { Pool, PoolClient } from 'pg';

type Listener = (error: undefined, client: PoolClient) => void;

/** All of `(_error, client) => this.#lastUsed.set(client, clock.now())`, also if it is minified or transpiled. */
const ON_RELEASE =
  /^\([\w$]+,([\w$]+)\)=>(this\.#[\w$]+|[\w$.]+\(this,[\w$]+\))\.set\(\1,(?!Date\.|performance\.)[\w$]+\.now\(\)\)$/;

const verdicts = new WeakMap<Listener, boolean>();
const sourceOf = (listener: unknown) => String(listener).replace(/\s/g, '');

/** Prisma first adds a `connect` listener, which sets a flag and writes to the same private map. */
function isPrismas(pool: Pool, listener: Listener): boolean {
  const map = ON_RELEASE.exec(sourceOf(listener))?.[2];
  const isPartner = (source: string) => source.includes(`${map}.set(`) && /true|!0/.test(source);
  return map !== undefined && pool.listeners('connect').map(sourceOf).some(isPartner);
}

export function markAsUsed(pool: Pool, client: PoolClient): void {
  for (const listener of pool.listeners('release') as Listener[]) {
    if (verdicts.getOrInsertComputed(listener, () => isPrismas(pool, listener))) listener(undefined, client);
  }
}
