// Runs the SQL edition's file and the packages' installer in a Knex or node-pg-migrate migration, or in PGlite.
import { readFileSync, writeFileSync } from 'node:fs';
import process from 'node:process';

const [tool, folder] = process.argv.slice(2);
const edition = readFileSync(process.env.EDITION_FILE, 'utf8');
const installer = readFileSync(process.env.INSTALLER, 'utf8');
const statements = [
  'SET idempotency_sql.install_schema = idempotency',
  edition,
  edition,
  installer,
  installer,
  'CREATE TABLE orders (id int)',
];

if (tool === 'knex') {
  const { default: knex } = await import('knex');
  const db = knex({ client: 'pg', connection: { host: process.env.PGHOST } });
  await db.migrate.latest({
    migrationSource: {
      getMigrations: async () => [...statements.keys()],
      getMigrationName: String,
      getMigration: async (n) => ({ up: (transaction) => transaction.raw(statements[n]), down: async () => {} }),
    },
  });
  await db.destroy();
} else if (tool === 'node-pg-migrate') {
  const { runner } = await import('node-pg-migrate');
  statements.forEach((statement, n) => writeFileSync(`${folder}/170000000000${n}_step.sql`, statement));
  await runner({
    databaseUrl: { host: process.env.PGHOST },
    dir: folder,
    ignorePattern: 'output',
    direction: 'up',
    migrationsTable: 'migrations',
    log: () => {},
  });
} else {
  const { PGlite } = await import('@electric-sql/pglite');
  const db = new PGlite();
  for (const statement of statements) await db.query(statement);
  process.stdout.write((await db.exec(process.env.CHECK)).at(-1).rows[0].result);
  await db.close();
}
