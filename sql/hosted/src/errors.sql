-- Raises the errors of sql/errors, which the extension shares.

-- Raises the error that has this name in sql/errors, with the arguments as the values in its texts. The generator fills
-- in one WHEN branch for each error. An error with a reason reports it as the constraint name, and at the start of
-- DETAIL.
--
-- Released client packages parse "Reason: NAME." in DETAIL and the space after it, so both are frozen.
CREATE FUNCTION @extschema@.idempotency_error(name text, VARIADIC arguments text[]) RETURNS text
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    -- 1: the SQLSTATE. 2: the reason, or ''. 3: the message. 4: the detail, or ''. 5: the hint.
    fields pg_catalog.text[] := CASE name
        @errors@
    END;
BEGIN
    IF fields[2] = '' THEN
        RAISE EXCEPTION USING ERRCODE = fields[1], MESSAGE = format(fields[3], VARIADIC arguments),
            HINT = format(fields[5], VARIADIC arguments);
    END IF;
    RAISE EXCEPTION USING ERRCODE = fields[1], CONSTRAINT = fields[2], MESSAGE = format(fields[3], VARIADIC arguments),
        DETAIL = concat('Reason: ', fields[2], '.', ' ' || format(NULLIF(fields[4], ''), VARIADIC arguments)),
        HINT = format(fields[5], VARIADIC arguments);
END $$;

-- Raises an error that has no values. The NULL is a placeholder, because a VARIADIC parameter needs an argument. The
-- function is declared as returning text, so that a query can call it in a CASE expression.
CREATE FUNCTION @extschema@.idempotency_error(name text) RETURNS text
LANGUAGE sql
RETURN @extschema@.idempotency_error(name, NULL::text);

-- Quotes a scope, operation or key for the context of an error, as src/pg/context.rs does. The result is a JSON string
-- in ASCII with the value's first characters, followed by ... if there are more.
--
-- All other characters are escaped for two reasons. A line break would end the SQL comment in which
-- idempotency_key_error() puts the result. A character that the client's encoding lacks would replace the error with a
-- conversion error.
CREATE FUNCTION @extschema@.idempotency_shown(value text) RETURNS text
LANGUAGE sql STABLE STRICT
RETURN (SELECT concat('"', string_agg(
                   CASE WHEN c IN ('"', E'\\') THEN E'\\' || c
                        WHEN c COLLATE "C" BETWEEN ' ' AND '~' THEN c
                        WHEN getdatabaseencoding() <> 'UTF8' THEN '?'
                        -- In UTF8, ascii() returns the code point. Below 65536, it fits in one escape of four digits.
                        WHEN ascii(c) < 65536 THEN E'\\u' || lpad(to_hex(ascii(c)), 4, '0')
                        -- A UTF-16 surrogate pair. 55232 is 0xD800 - 0x10000 / 1024, and 56320 is 0xDC00.
                        ELSE concat(E'\\u', to_hex(55232 + ascii(c) / 1024), E'\\u', to_hex(56320 + ascii(c) % 1024))
                   END, '' ORDER BY n), '"', CASE WHEN length(value) > @max_shown_characters@ THEN '...' END)
          FROM string_to_table(left(value, @max_shown_characters@), NULL) WITH ORDINALITY AS t (c, n));

-- Raises the named error, and adds the caller's scope, operation and key to its context, to show which row of a
-- set-based statement has failed. For the error 'mismatch', paths lists where the requests differ.
--
-- PL/pgSQL cannot set an error's context, but the context quotes a dynamic statement that has failed. So the error is
-- raised by such a statement, which ends with a comment that names the key.
CREATE FUNCTION @extschema@.idempotency_key_error(
    scope text, operation text, request_key text, name text, paths text[] DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE CASE name WHEN 'mismatch' THEN 'SELECT idempotency_mismatch($2)' ELSE 'SELECT idempotency_error($1)' END
            -- The comment marker is split, because migration tools remove comments even from literals.
            || ' -'
            || format('- idempotency scope %s, operation %s, key %s', COALESCE(idempotency_shown(scope), 'null'),
                      COALESCE(idempotency_shown(operation), 'null'), COALESCE(idempotency_shown(request_key), 'null'))
      USING name, paths;
END $$;
