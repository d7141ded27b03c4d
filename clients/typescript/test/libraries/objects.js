// Each library's database object and model, and the manual's driver objects for them.
import createKnex from 'knex';
import { CamelCasePlugin, CompiledQuery, Kysely, ParseJSONResultsPlugin, PostgresDialect } from 'kysely';
import { Model } from 'objection';
import postgres from 'postgres';
import { DataTypes, QueryTypes, Sequelize } from 'sequelize';
import { DataSource, EntitySchema } from 'typeorm';
import { atEnd, newPool } from '../support/database.js';
import { codeBlock, runCode } from '../support/manual.js';

/** `pgOptions` reach node-postgres under Kysely, Knex and TypeORM. */
export async function openLibraries(connection, pgOptions = {}) {
  const { user: username, ...address } = connection;
  const plugins = [new CamelCasePlugin(), new ParseJSONResultsPlugin()];
  const db = new Kysely({ dialect: new PostgresDialect({ pool: newPool({ ...connection, ...pgOptions }) }), plugins });
  const sql = postgres({ ...connection, backoff: 0 });

  const knex = createKnex({ client: 'pg', connection: { ...connection, ...pgOptions }, log: { warn() {} } });
  class OrderModel extends Model {
    static tableName = 'orders';
  }
  OrderModel.knex(knex);

  const text = { type: String };
  const columns = { id: { type: Number, primary: true, generated: true }, customer: text, item: text };
  const entity = new EntitySchema({ name: 'orders', columns });
  const dataSource = await new DataSource({
    type: 'postgres',
    ...address,
    username,
    entities: [entity],
    extra: pgOptions,
  }).initialize();

  const sequelize = new Sequelize({ ...address, username, dialect: 'postgres', logging: false });
  const Order = sequelize.define('orders', { customer: DataTypes.TEXT, item: DataTypes.TEXT }, { timestamps: false });
  let closed;
  const close = () =>
    (closed ??= Promise.all([db.destroy(), sql.end(), knex.destroy(), dataSource.destroy(), sequelize.close()]));
  atEnd(close);

  const code = codeBlock('Other database libraries');
  const variables = { db, CompiledQuery, knex, dataSource, sequelize, QueryTypes, sql };
  const drivers = await runCode(`${code}return { ${code.match(/\w+Driver\b/g)} };`, variables);
  return { drivers, knex, close, models: { OrderModel, orderRepository: dataSource.getRepository(entity), Order } };
}
