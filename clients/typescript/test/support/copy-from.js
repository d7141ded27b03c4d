// COPY FROM STDIN as a submitted query, which is how pg-copy-streams sends it.
import pg from 'pg';

/** Adds one row to `orders`. */
export const copyFrom = (client, customer, item) =>
  new Promise((resolve, reject) => {
    const query = new pg.Query('COPY orders (customer, item) FROM STDIN', (error) =>
      error ? reject(error) : resolve(),
    );
    query.handleCopyInResponse = (connection) => {
      connection.sendCopyFromChunk(Buffer.from(`${customer}\t${item}\n`));
      connection.endCopyFrom();
    };
    client.query(query);
  });
