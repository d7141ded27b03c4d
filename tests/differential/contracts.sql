-- The effect and the contracts of the workloads. The variable timeout is an interval, or empty.
CREATE FUNCTION withdraw(request jsonb) RETURNS jsonb LANGUAGE sql AS $$
    UPDATE account SET balance = balance - (request ->> 1)::int8 WHERE account_id = (request ->> 0)::int8
    RETURNING to_jsonb(balance)
$$;

SELECT FROM unnest('{debit:v1, consume:v1, accept:v1, a:v1, b:v1}'::text[]) AS operation,
            configure_operation(operation, jsonb_build_object('wait_timeout', :'timeout'))
 WHERE :'timeout' <> '';
