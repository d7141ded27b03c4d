\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
WITH written AS (
    INSERT INTO handwritten.record (scope, operation, request_key, request, attempt, token, lease_until, provider_key)
    VALUES (:account, :operation, :key, :small, 1, gen_random_uuid(), clock_timestamp() + interval '1 minute', :key)
    ON CONFLICT DO NOTHING RETURNING scope, operation, request_key, attempt, token)
INSERT INTO handwritten.history (scope, operation, request_key, event, attempt, token, role, login_role, application_name)
SELECT scope, operation, request_key, 'begun', attempt, token, current_user, session_user, current_setting('application_name') FROM written
RETURNING token \gset
WITH written AS (
    UPDATE handwritten.record
       SET state = 'completed', response = :small, http_status = 200, completed_at = clock_timestamp(), lease_until = NULL
     WHERE scope = :account AND operation = :operation AND request_key = :key AND token = :token AND state = 'pending'
    RETURNING scope, operation, request_key, attempt, token)
INSERT INTO handwritten.history (scope, operation, request_key, event, attempt, token, role, login_role, application_name)
SELECT scope, operation, request_key, 'completed', attempt, token, current_user, session_user, current_setting('application_name') FROM written;
