\set acquired false
BEGIN;
INSERT INTO by_hand.record (scope, operation, request_key, request) VALUES (:account, :operation, :key, :request)
ON CONFLICT DO NOTHING RETURNING true AS acquired \aset
\if :acquired
    UPDATE by_hand.record SET response = :response, http_status = 201
     WHERE scope = :account AND operation = :operation AND request_key = :key;
\else
    SELECT request = :request AS is_same, response, http_status FROM by_hand.record
     WHERE scope = :account AND operation = :operation AND request_key = :key \gset
    \if not :is_same
        SELECT by_hand.reject();
    \endif
\endif
COMMIT;
