-- The secret from which provider keys are derived. create_provider_secret() or the first attempt inserts the row.
--
-- A provider key is computed from the secret and the request's scope, operation and key, so that a retry gets the same
-- provider key even if the attempt's record was lost in a restore.

-- Both editions.
CREATE TABLE @extschema@.idempotency_provider_secret (
    only_one bool NOT NULL DEFAULT true,
    secret uuid NOT NULL DEFAULT gen_random_uuid(),
    made_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT idempotency_provider_secret_pkey PRIMARY KEY (only_one),
    CONSTRAINT idempotency_provider_secret_only_one_check CHECK (only_one)
);
SELECT pg_extension_config_dump('@extschema@.idempotency_provider_secret', '');
CREATE TRIGGER idempotency_provider_secret_replicated
    BEFORE INSERT ON @extschema@.idempotency_provider_secret
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local('where there is one');
ALTER TABLE @extschema@.idempotency_provider_secret ENABLE REPLICA TRIGGER idempotency_provider_secret_replicated;

COMMENT ON TABLE @extschema@.idempotency_provider_secret IS
    'Secret from which provider keys are derived, so that they do not reveal scope and request key. Delete the row in '
    'a copy of the database that is another client of the provider';
COMMENT ON COLUMN @extschema@.idempotency_provider_secret.only_one IS 'Always true';
COMMENT ON COLUMN @extschema@.idempotency_provider_secret.secret IS 'Secret value';
COMMENT ON COLUMN @extschema@.idempotency_provider_secret.made_at IS 'Time at which the secret was created';
COMMENT ON CONSTRAINT idempotency_provider_secret_pkey ON @extschema@.idempotency_provider_secret IS
    'One secret per database';
COMMENT ON CONSTRAINT idempotency_provider_secret_only_one_check ON @extschema@.idempotency_provider_secret IS
    'One secret per database';
COMMENT ON INDEX @extschema@.idempotency_provider_secret_pkey IS 'Arbitrates between sessions that create the secret';
COMMENT ON TRIGGER idempotency_provider_secret_replicated ON @extschema@.idempotency_provider_secret IS
    'Skips a replicated secret if this server has one';

-- Creates the secret before the first attempt needs it, so that the next backup contains it. Returns false if there
-- already is one, including one that a concurrent transaction has just inserted.
-- Both editions.
CREATE FUNCTION @extschema@.create_provider_secret() RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    secrets int8;
BEGIN
    EXECUTE format('SELECT %s.idempotency_require_owner()', schema);
    -- Check before inserting, because on Citus even an INSERT that does nothing needs every node.
    EXECUTE format('SELECT count(*) FROM %s.idempotency_provider_secret', schema) INTO secrets;
    IF secrets > 0 THEN
        RETURN false;
    END IF;
    EXECUTE format('INSERT INTO %s.idempotency_provider_secret DEFAULT VALUES ON CONFLICT DO NOTHING', schema);
    GET DIAGNOSTICS secrets = ROW_COUNT;
    RETURN secrets > 0;
END
$function$;
COMMENT ON FUNCTION @extschema@.create_provider_secret() IS
    'Creates the secret from which provider keys are derived, so that the next backup contains it. Returns false if it '
    'already exists. Errors: 42501 not the owner';

-- Computes HMAC-SHA256 of the parts and formats it as a UUID. The result must equal that of
-- src/attempt/provider_key.rs. HMAC (RFC 2104) is written out because pgcrypto may not be installed.
-- 1. The key is the secret, which the cast pads with zeros to SHA-256's block size of 64 bytes, or 512 bits.
-- 2. The message is each part that is not NULL, after its length, so that (ab, c) differs from (a, bc).
-- 3. The digest is sha256((key XOR outer pad) || sha256((key XOR inner pad) || message)). The inner pad is 64 bytes of
--    0x36, and the outer pad 64 bytes of 0x5c. The operator for XOR is #, which bit strings have and bytea lacks.
-- 4. The first 16 bytes become the UUID (RFC 9562). "& 15 | 128" sets the high four bits of byte 6 to the version, 8.
--    "& 63 | 128" sets the high two bits of byte 8 to the variant, binary 10.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_derive_provider_key(secret uuid, parts text[]) RETURNS text
LANGUAGE plpgsql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    key CONSTANT bit(512) := ('x' || encode(uuid_send(secret), 'hex'))::bit(512);
    message bytea := '';
    part text;
    digest bytea;
BEGIN
    FOREACH part IN ARRAY array_remove(parts, NULL) LOOP
        message := message || int8send(length(convert_to(part, 'UTF8'))) || convert_to(part, 'UTF8');
    END LOOP;
    -- The binary form of a bit string begins with four bytes of length.
    digest := sha256(substr(bit_send(key # ('x' || repeat('36', 64))::bit(512)), 5) || message);
    digest := sha256(substr(bit_send(key # ('x' || repeat('5c', 64))::bit(512)), 5) || digest);
    digest := set_byte(substr(digest, 1, 16), 6, get_byte(digest, 6) & 15 | 128);
    RETURN encode(set_byte(digest, 8, get_byte(digest, 8) & 63 | 128), 'hex')::uuid;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_derive_provider_key(uuid, text[]) IS
    'Internal: the provider key for a scope, operation, request key and, unless NULL, the key that it replaces';

-- Suppose that a new database has created a secret in advance, and then receives the original database's secret from a
-- dump or a publisher. The original must win, so that a retry gets the same provider key as before. This BEFORE INSERT
-- trigger therefore deletes the existing secret, unless a record's provider key was derived from it. In that case the
-- existing secret stays, and the new row violates the primary key or, if it is replicated, is skipped.
--
-- 1. Do nothing for a secret that this statement has generated, which its made_at shows. A replicated secret has the
--    publisher's time, which could fall within this statement too. So that test does not apply in a subscription
--    worker.
-- 2. Derive the keys again from the existing secret ($1), for the records created since it was ($2). The mere presence
--    of attempts would prove nothing, because restored or replicated attempts can arrive before their secret.
-- 3. Delete the existing secret if no key matches. On a Citus shard, whose name has a suffix, step 2 is skipped.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_replace_unused_secret() RETURNS trigger
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    existing record;
    is_used bool := false;
BEGIN
    -- A secret that this statement generated never replaces another.
    IF NEW.made_at BETWEEN statement_timestamp() AND clock_timestamp()
       AND NOT EXISTS (SELECT FROM pg_stat_get_subscription(NULL) AS s WHERE s.pid = pg_backend_pid()) THEN
        RETURN NEW;
    END IF;
    FOR existing IN EXECUTE format('SELECT secret, made_at FROM %s', TG_RELID::regclass) LOOP
        -- A trigger on a Citus shard cannot read the records, so there the loaded secret always wins.
        IF TG_TABLE_NAME = 'idempotency_provider_secret' THEN
            EXECUTE format(
                'SELECT EXISTS (SELECT FROM %1$s.idempotency_record AS r
                                 WHERE r.created_at >= $2 AND r.provider_key IS NOT NULL
                                   AND r.provider_key = %1$s.idempotency_derive_provider_key(
                                           $1, ARRAY[r.scope, r.operation, r.request_key]))',
                quote_ident(TG_TABLE_SCHEMA))
               INTO is_used USING existing.secret, existing.made_at;
        END IF;
        IF NOT is_used THEN
            EXECUTE format('DELETE FROM %s', TG_RELID::regclass);
        END IF;
    END LOOP;
    RETURN NEW;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_replace_unused_secret() IS
    'Internal: trigger that lets a loaded or replicated secret replace one from which no stored key is derived';

-- Triggers fire in the order of their names, so this one precedes idempotency_provider_secret_replicated.
CREATE TRIGGER idempotency_provider_secret_loaded
    BEFORE INSERT ON @extschema@.idempotency_provider_secret
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_replace_unused_secret();
ALTER TABLE @extschema@.idempotency_provider_secret ENABLE ALWAYS TRIGGER idempotency_provider_secret_loaded;
COMMENT ON TRIGGER idempotency_provider_secret_loaded ON @extschema@.idempotency_provider_secret IS
    'Replaces an unused secret with that of a dump or a publisher';
