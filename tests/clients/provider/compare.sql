-- After the storm: ordered has every order, provided has what the provider has done for them.

-- Every order has one end, and every end agrees with what the provider has done and what the shop has booked.
CREATE TEMP VIEW ended AS
SELECT o.operation, o.order_id, r.state, r.response->>'id' AS told, r.provider_key,
       (SELECT array_agg(p.id) FROM provided AS p
         WHERE p.order_id = o.order_id AND p.kind = CASE o.operation WHEN 'charge-card:v1' THEN 'charges' ELSE 'transfers' END) AS done,
       (SELECT array_agg(b.provider_id) FROM booking AS b WHERE (b.operation, b.order_id) = (o.operation, o.order_id)) AS booked
  FROM ordered AS o LEFT JOIN idempotency_record AS r ON (r.operation, r.request_key) = (o.operation, o.order_id);

CREATE TEMP VIEW fault AS
SELECT format('%s was charged %s times', order_id, cardinality(done)) AS fault FROM ended WHERE cardinality(done) > 1
UNION ALL
SELECT format('%s ended as %s', order_id, coalesce(state, 'nothing')) FROM ended
 WHERE coalesce(state, 'pending') NOT IN ('completed', 'refused', 'unknown')
UNION ALL
SELECT format('%s is completed with %s, booked %s, and the provider has done %s', order_id, told, booked, done) FROM ended
 WHERE state = 'completed' AND (done IS DISTINCT FROM ARRAY[told] OR booked IS DISTINCT FROM ARRAY[told])
UNION ALL
SELECT format('%s is %s, booked %s, and the provider has done %s', order_id, state, booked, done) FROM ended
 WHERE state = 'refused' AND done IS NOT NULL OR state <> 'completed' AND booked IS NOT NULL
UNION ALL
SELECT format('%s is unknown: the provider would have known a retry', order_id) FROM ended
 WHERE state = 'unknown' AND operation = 'charge-card:v1'
UNION ALL
SELECT format('the provider was sent another key than %s for %s', e.provider_key, e.order_id)
  FROM ended AS e JOIN provided AS p USING (order_id) WHERE p.key <> e.provider_key
UNION ALL
SELECT format('no payment links %s to the provider key %s', order_id, key) FROM provided AS p
 WHERE kind <> 'transfers' AND NOT EXISTS (SELECT FROM payment WHERE (order_id, provider_key) = (p.order_id, p.key))
UNION ALL
SELECT format('the shop has booked %s cents, the provider %s', booked, done)
  FROM (SELECT sum(cents) AS booked FROM booking) AS b,
       (SELECT sum(cents) AS done FROM provided AS p JOIN ended AS e USING (order_id)
         WHERE p.kind <> 'holds' AND e.state = 'completed') AS p
 WHERE booked IS DISTINCT FROM done
UNION ALL
SELECT format('the token %s was issued %s times', token, count(*)) FROM idempotency_attempt_history
 WHERE event IN ('begun', 'taken_over') GROUP BY token HAVING count(*) > 1
UNION ALL
-- A storm in which nothing of this happened has shown nothing. Verdicts depend on timing here; outage.py covers them.
SELECT format('it never came to this: %s', event)
  FROM unnest('{begun,taken_over,expired,marked_unknown,released,completed,refused}'::text[]) AS event
 WHERE NOT EXISTS (SELECT FROM idempotency_attempt_history AS h WHERE h.event = event);

CREATE TEMP VIEW summary AS
SELECT format('%s orders ended: %s', sum(n), string_agg(format('%s %s', n, state), ', ' ORDER BY state)) AS said
  FROM (SELECT state, count(*) AS n FROM ended GROUP BY state) AS s
UNION ALL
SELECT format('on the way: %s', string_agg(format('%s %s', n, event), ', ' ORDER BY n DESC))
  FROM (SELECT event, count(*) AS n FROM idempotency_attempt_history GROUP BY event) AS h;
