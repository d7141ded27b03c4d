-- Seeded batches of many sizes get the results of a model that applies their items one by one. The share of keys that
-- were delivered before varies, so that a batch also meets records outside the sample that it looks up first.
\i tests/regress/helpers/start.psql
SELECT FROM setseed(0.19);
INSERT INTO account SELECT n, 500 FROM generate_series(1, 20) AS n;
CREATE TABLE t.account AS TABLE account;
CREATE TABLE t.debit (account_id bigint, key text, amount bigint, rest bigint, PRIMARY KEY (account_id, key));
CREATE TABLE t.result (verdict text, replayed boolean, is_expected boolean);

CREATE FUNCTION t.model(id bigint, key text, amount bigint, OUT verdict text, OUT replayed boolean, OUT rest bigint)
LANGUAGE plpgsql AS $$
DECLARE
    stored bigint;
BEGIN
    SELECT d.amount, d.rest INTO stored, rest FROM t.debit AS d WHERE d.account_id = id AND d.key = model.key;
    replayed := FOUND;
    IF stored <> amount THEN
        SELECT 'mismatch', false, NULL INTO verdict, replayed, rest;
    ELSIF NOT EXISTS (SELECT FROM t.account WHERE account_id = id) THEN
        verdict := 'failed';
    ELSIF NOT replayed THEN
        UPDATE t.account SET balance = balance - amount WHERE account_id = id AND balance >= amount
        RETURNING balance INTO rest;
        INSERT INTO t.debit VALUES (id, key, amount, rest);
    END IF;
    verdict := COALESCE(verdict, CASE WHEN rest IS NULL THEN 'refused' ELSE 'completed' END);
END $$;

CREATE FUNCTION t.deliver(turn bigint, size int, old_share float8) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ids bigint[];
    keys text[];
    amounts bigint[];
BEGIN
    SELECT array_agg(1 + floor(random() * 22)),
           array_agg(CASE WHEN random() < old_share THEN 'old ' || floor(random() * 10) ELSE turn || ' ' || n END),
           array_agg(CASE WHEN random() < 0.9 THEN 2 ELSE 40 END)
      INTO ids, keys, amounts FROM generate_series(1, size) AS n;
    INSERT INTO t.result
    SELECT b.verdict, b.replayed, (b.verdict, b.replayed, (b.response -> 'balance')::bigint)
                                  IS NOT DISTINCT FROM (m.verdict, m.replayed, m.rest)
      FROM debit_batch(ids, keys, amounts) AS b,
           t.model(ids[b.ordinality], keys[b.ordinality], amounts[b.ordinality]) AS m;
    UPDATE account SET balance = balance + 30;
    UPDATE t.account SET balance = balance + 30;
END $$;

SELECT FROM (SELECT count(t.deliver(turn, size, old_share)) FROM (
    SELECT row_number() OVER () AS turn, size, old_share
      FROM generate_series(1, :long_times), unnest('{1,17,300,700}'::int[]) AS size,
           unnest('{1,0.5,0.01,0}'::float8[]) AS old_share) AS batches) AS delivered (batches) WHERE batches > 0;
SELECT verdict, replayed, bool_and(is_expected) AS as_in_the_model FROM t.result GROUP BY 1, 2 ORDER BY 1, 2;
SELECT count(*) AS wrong_balances FROM (TABLE account EXCEPT TABLE t.account) AS wrong;
SELECT (SELECT count(*) FROM request_result) = (SELECT count(*) FROM t.debit) AS has_one_record_each;

-- A batch of the largest size, on one account.
INSERT INTO account VALUES (100, 9000);
SELECT verdict, count(*), min(ordinality)
  FROM debit_batch(array_fill(100, '{10000}'), ARRAY(SELECT md5(generate_series(1, 10000)::text)), array_fill(1, '{10000}'))
 GROUP BY 1 ORDER BY 1;
