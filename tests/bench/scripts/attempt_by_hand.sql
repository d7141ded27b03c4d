\set acquired false
INSERT INTO by_hand.attempt (scope, operation, request_key, request, token, lease_until)
VALUES (:account, :operation, :key, :request, gen_random_uuid(), clock_timestamp() + interval '1 minute')
ON CONFLICT DO NOTHING RETURNING true AS acquired, token \aset
\if :acquired
    UPDATE by_hand.attempt SET response = :response, http_status = 201, lease_until = NULL
     WHERE scope = :account AND operation = :operation AND request_key = :key
       AND token = :token AND lease_until IS NOT NULL;
\else
    -- The response is NULL while the first call is running.
    SELECT request = :request AS is_same, response, http_status, lease_until FROM by_hand.attempt
     WHERE scope = :account AND operation = :operation AND request_key = :key \gset
    \if not :is_same
        SELECT by_hand.reject();
    \endif
\endif
