-- The functions and the contracts of the workloads.
CREATE FUNCTION withdraw(request jsonb) RETURNS jsonb LANGUAGE sql AS $$
    UPDATE account SET balance = balance - (request ->> 1)::int8 WHERE account_id = (request ->> 0)::int8
    RETURNING to_jsonb(balance)
$$;

CREATE FUNCTION withdraw_all(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (n int8, response jsonb)
LANGUAGE sql AS $$
    SELECT n, withdraw(r) FROM (SELECT * FROM unnest(requests) WITH ORDINALITY AS u (r, n) ORDER BY r -> 0, n) AS u
$$;

CREATE FUNCTION reserve_and_complete(scope text, operation text, key text, request jsonb) RETURNS idempotency_outcome
LANGUAGE plpgsql AS $$
DECLARE
    outcome idempotency_outcome := reserve_request(scope, operation, key, request);
BEGIN
    RETURN CASE outcome.state WHEN 'acquired' THEN complete_request(withdraw(request)) ELSE outcome END;
END $$;

CREATE FUNCTION without_times(result jsonb) RETURNS jsonb
RETURN CASE WHEN jsonb_typeof(result) <> 'object' THEN result
       ELSE jsonb_strip_nulls(result) - '{created_at, completed_at, expires_at, lease_until, retry_after}'::text[] END;

-- timeout is an interval, or empty.
CREATE FUNCTION set_timeout(timeout text) RETURNS int8 LANGUAGE sql AS $$
    SELECT count(configure_operation(operation, jsonb_build_object('wait_timeout', NULLIF(timeout, ''))))
      FROM unnest('{debit:v1, consume:v1, accept:v1, a:v1, b:v1, repeatable:v1, unreconciled:v1}'::text[]) AS operation
$$;

SELECT FROM configure_operation('repeatable:v1', '{"repeatable": true}');
SELECT FROM configure_operation('unreconciled:v1', '{"reconcile": false, "retention": "1 day"}');

-- The same secret gives every implementation the same provider keys.
INSERT INTO idempotency_provider_secret (secret) VALUES ('00000000-0000-0000-0000-000000000000')
    ON CONFLICT (only_one) DO UPDATE SET secret = excluded.secret;
