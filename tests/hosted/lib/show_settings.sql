-- Prints the privileges and storage settings that custom_settings.sql changes.
TABLE idempotency_grant ORDER BY 1, 2;
SELECT oid, nspacl FROM pg_namespace WHERE nspname ~ '^idempotency';
SELECT c.relname, c.relacl, c.reloptions, c.reltablespace, c.relreplident, t.reloptions
  FROM pg_class AS c LEFT JOIN pg_class AS t ON t.oid = c.reltoastrelid
 WHERE c.relname IN ('account', 'request_result', 'idempotency_record', 'idempotency_record_pkey') ORDER BY 1;
SELECT indexrelid::regclass, indisclustered, indisreplident FROM pg_index WHERE indisclustered;
SELECT attname, attacl, attoptions @> '{n_distinct=-0.5}', attstattarget, attcompression, attstorage
  FROM pg_attribute
 WHERE attrelid = 'account'::regclass
    OR attrelid = 'idempotency_record'::regclass AND attname IN ('scope', 'response') ORDER BY 1;
