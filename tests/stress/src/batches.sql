-- The effects of the mode batches. Each adds its requests to a meter, and responds with a value that a second run would
-- not repeat.
CREATE TABLE meter (account_id bigint PRIMARY KEY, used bigint NOT NULL);

CREATE FUNCTION use_all(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (n bigint, response jsonb)
LANGUAGE sql AS $$
    SELECT FROM meter WHERE account_id = ANY (scopes::bigint[]) ORDER BY account_id FOR NO KEY UPDATE;
    UPDATE meter SET used = used + total
      FROM (SELECT s::bigint, sum(r::bigint) FROM unnest(scopes, requests) AS u (s, r) GROUP BY 1) AS t (id, total)
     WHERE account_id = id;
    SELECT generate_series(1, cardinality(keys)), to_jsonb(gen_random_uuid());
$$;

CREATE FUNCTION use_one(request jsonb) RETURNS jsonb LANGUAGE sql AS
    'SELECT response FROM current_request(), use_all(ARRAY[scope], ARRAY[request_key], ARRAY[request])';
