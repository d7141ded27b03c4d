BEGIN;
INSERT INTO minimal.record (scope, operation, request_key, request, response, http_status)
VALUES (:account, :operation, :key, :request, :response, 201);
COMMIT;
