SELECT acquired, token, response AS stored, http_status
  FROM reserving.begin_attempt(:account, :operation, :key, :request) \gset
\if :acquired
    SELECT reserving.complete_attempt(:account, :operation, :key, :token, :response, 201);
\endif
