-- The callers are not superusers, so that their grants are looked up as an application's would be.
CREATE ROLE bench LOGIN IN ROLE pg_read_all_stats;
CREATE ROLE bench_spi LOGIN IN ROLE bench;
ALTER ROLE bench_spi SET idempotency.table_access = 'spi';

-- For this role, the same scripts call the SQL edition.
CREATE ROLE bench_edition LOGIN IN ROLE bench;
ALTER ROLE bench_edition SET search_path = edition;

-- As on a managed server, the SQL edition's owner is not a superuser, whose privilege checks would be cheaper.
CREATE ROLE edition_owner;
