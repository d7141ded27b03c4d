SELECT state = 'acquired' AS acquired, token, provider_key, response AS stored, http_status
  FROM begin_attempt(:account, :operation, :key, :request) \gset
\if :acquired
    SELECT state FROM complete_attempt(:account, :operation, :key, :token, :response, 201);
\endif
