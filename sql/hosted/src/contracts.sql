-- Contracts in the SQL edition. The table operation_contract and the functions that write it are shared with the
-- extension.

-- The default settings of a contract, which must match src/contract.rs.
CREATE FUNCTION @extschema@.idempotency_contract_defaults() RETURNS jsonb
LANGUAGE sql STABLE PARALLEL SAFE
RETURN '{"save_refusals": false, "refusal_sqlstates": ["P0001"], "transient_statuses": [], "key_required": true,
         "max_key_bytes": @default_key_bytes@, "max_request_bytes": @default_body_bytes@,
         "max_response_bytes": @default_body_bytes@, "lease": "@default_lease_seconds@ seconds", "repeatable": false,
         "ignored_paths": [], "default_values": {}, "keep_request": "whole", "redacted_request_paths": [],
         "keep_response": "whole", "redacted_response_paths": [], "reconcile": true}'::jsonb;

-- The trigger that rejects a contract with a setting that this edition lacks, unless that setting is NULL or has its
-- default value. It lists the supported settings, so that one added to the extension is rejected until it is
-- implemented here.
CREATE FUNCTION @extschema@.idempotency_require_supported() RETURNS trigger
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    setting pg_catalog.text;
BEGIN
    SELECT min(s.key COLLATE "C") INTO setting
      FROM jsonb_each(to_jsonb(NEW)) AS s
     WHERE s.value <> 'null' AND s.value IS DISTINCT FROM idempotency_contract_defaults() -> s.key
       AND s.key NOT IN ('operation', 'retention', 'tombstone_retention', 'retry_window', 'save_refusals',
                         'refusal_sqlstates', 'transient_statuses', 'key_required', 'max_key_bytes',
                         'max_request_bytes', 'max_response_bytes', 'lease', 'repeatable', 'repeatable_for',
                         'wait_timeout', 'reconcile');
    IF setting IS NOT NULL THEN
        RAISE feature_not_supported USING
            MESSAGE = format('setting %s of operation "%s" is not supported by the SQL edition',
                             setting, NEW.operation),
            HINT = 'Normalize or redact the value in the application, or install extension "idempotency".';
    END IF;
    RETURN NULL;
END $$;

CREATE TRIGGER idempotency_contract_supported
    AFTER INSERT OR UPDATE ON @extschema@.operation_contract
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_require_supported();
ALTER TABLE @extschema@.operation_contract ENABLE ALWAYS TRIGGER idempotency_contract_supported;

-- Adds a retention to a time, to compute when a record expires. Returns NULL, for never, if the duration is not
-- positive or too large. The duration is converted to seconds, so that the result depends neither on the date nor on
-- the time zone.
--
-- The limit of 9.2e12 seconds, about 290,000 years, keeps the result within the range of timestamptz. float8smaller()
-- and float8larger() clamp the duration between 0 and that limit, and each NULLIF turns one end into NULL.
CREATE FUNCTION @extschema@.idempotency_after(start timestamptz, duration interval) RETURNS timestamptz
LANGUAGE sql STABLE
RETURN start + make_interval(secs => NULLIF(NULLIF(
    float8larger(float8smaller(date_part('epoch', duration), 9.2e12), 0), 9.2e12), 0));
