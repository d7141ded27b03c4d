-- The extension, and the baselines other than those of baselines.sql. The contenders of a comparison have separate
-- tables, so that none reads another's dead rows.
CREATE EXTENSION idempotency SCHEMA public;
SELECT grant_idempotency(role, 'use', scopes => '{*}') FROM unnest('{bench,bench_spi}'::regrole[]) AS role;

-- An UPDATE without a key.
CREATE SCHEMA bare;
CREATE TABLE bare.account (LIKE public.account INCLUDING ALL);

-- The effect of run_once(), in PL/pgSQL, which caches its plan. run_sql_once() is given the UPDATE itself.
CREATE SCHEMA effect;
CREATE TABLE effect.account (LIKE public.account INCLUDING ALL);
CREATE FUNCTION effect.take(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    left_over bigint;
BEGIN
    UPDATE effect.account SET balance = balance - (request ->> 'amount')::bigint
     WHERE account_id = (request ->> 'account_id')::bigint
    RETURNING balance INTO left_over;
    RETURN jsonb_build_object('balance', left_over);
END
$$;

-- Hand-written positions, and the effect of a batch of messages.
CREATE SCHEMA inbox;
CREATE TABLE inbox.position (LIKE public.accepted_position INCLUDING ALL);
CREATE TABLE inbox.parcel (message_id text PRIMARY KEY, grams int);
CREATE TABLE inbox.parcel_by_hand (LIKE inbox.parcel INCLUDING ALL);
CREATE FUNCTION inbox.put(message_ids text[], messages jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO inbox.parcel
    SELECT m.message_id, (m.message ->> 'grams')::int FROM unnest(message_ids, messages) AS m (message_id, message);
END
$$;

GRANT USAGE ON SCHEMA bare, effect, by_hand, reserving, inbox TO bench;
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA bare, effect, by_hand, reserving, inbox TO bench;
