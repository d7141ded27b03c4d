-- The limits and defaults that SQL code needs, in both editions. src/limits.rs describes them, and the regression test
-- limits_agree compares both with the reference.
--
-- A call with a literal name is evaluated at plan time.
--
-- Stored limits bound the records and contracts that any release may have written. Lookups, verify_idempotency() and
-- the constraint on contracts use them, so lowering one would make stored data unusable or fail a restore. Input limits
-- and defaults apply only to new calls.

CREATE FUNCTION @extschema@.idempotency_limit(name text) RETURNS int4
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT CASE name
        -- Stored limits. Never lower them.
        WHEN 'stored_lease_days' THEN 30
        WHEN 'max_name_bytes' THEN 255
        WHEN 'max_key_bytes' THEN 1024
        WHEN 'max_body_bytes' THEN 209715200
        WHEN 'max_body_levels' THEN 5000
        WHEN 'max_default_values_bytes' THEN 1048576
        WHEN 'max_default_values_levels' THEN 64
        -- Input limits and defaults. They must not exceed the stored limits.
        WHEN 'max_lease_days' THEN 30
        WHEN 'default_lease_seconds' THEN 60
        WHEN 'default_key_bytes' THEN 255
        WHEN 'default_body_bytes' THEN 16777216
        WHEN 'max_batch' THEN 10000
        WHEN 'max_claimed' THEN 10000
        WHEN 'max_note_bytes' THEN 8192
        WHEN 'min_refusal_bytes' THEN 8192
        WHEN 'max_refusal_bytes' THEN 16777216
        WHEN 'max_differences' THEN 8
        WHEN 'max_path_bytes' THEN 120
        WHEN 'max_shown_characters' THEN 100
        -- The cast raises an error for an unknown name. NULL would disable the caller's check.
        ELSE name::int4
    END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_limit(text) IS 'Internal: a limit or default, by name';
