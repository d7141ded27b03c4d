// A role that the handler sets for its transaction lasts until the real COMMIT, but does not apply to the completion.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { admin, atEnd, items, name, newPool } from '../support/database.js';
import { pool, route } from './support.js';

const [limited, login] = [`${name}_limited`, `${name}_login`];
await admin.query(`
  CREATE ROLE ${limited} ROLE ${name};
  CREATE ROLE ${login} LOGIN NOINHERIT PASSWORD '${name}' IN ROLE ${name};
  GRANT ALL ON orders TO ${limited};
  CREATE FUNCTION note_role() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN PERFORM place(NEW.customer, current_user::text); RETURN NULL; END $$;
  CREATE CONSTRAINT TRIGGER note AFTER INSERT ON orders INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.item = 'a') EXECUTE FUNCTION note_role()`);
atEnd(() => admin.query(`DROP OWNED BY ${limited}; DROP ROLE ${limited}, ${login}`));

const POOLS = {
  'the login role': pool,
  "a role that the pool's connections set": newPool({ user: login }).on('connect', (client) =>
    client.query(`SET ROLE ${name}`),
  ),
};

for (const [owner, each] of Object.entries(POOLS)) {
  for (const query of [[`SET LOCAL ROLE ${limited}`], ['SELECT set_config($1, $2, true)', ['role', limited]]]) {
    test(`after ${query[0].replace(limited, 'r')}, the key is completed as ${owner}`, async () => {
      async function handler({ db, write, respond }) {
        const client = await db.connect();
        await client.query('BEGIN');
        await client.query(...query);
        await write('a', client);
        await client.query('COMMIT');
        client.release();
        respond(201);
      }
      const { send, customer } = await route('express', handler, { pool: each });
      assert.deepEqual([(await send({ key: 'k' })).status, (await send({ key: 'k' })).replayed], [201, true]);
      assert.deepEqual(await items(customer), ['a', limited], "a deferred trigger runs in the handler's role");
      assert.deepEqual((await each.query('SELECT current_user')).rows, [{ current_user: name }]);
    });
  }
}
