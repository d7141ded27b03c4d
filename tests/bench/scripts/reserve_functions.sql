BEGIN;
SELECT acquired, response AS stored, http_status FROM reserving.reserve(:account, :operation, :key, :request) \gset
\if :acquired
    SELECT reserving.complete(:account, :operation, :key, :response, 201);
\endif
COMMIT;
