BEGIN;
SELECT state = 'acquired' AS acquired, response AS stored, http_status FROM reserve_request(:account, :operation, :key, :request) \gset
\if :acquired
    SELECT state FROM complete_request(:account, :operation, :key, :response, 201);
\endif
COMMIT;
