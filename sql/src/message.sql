-- Messages, which a subscriber accepts once by their IDs or by their positions in a stream.

-- Both editions.
CREATE TABLE @extschema@.accepted_message (
    subscriber text COLLATE "C" NOT NULL,
    message_id text COLLATE "C" NOT NULL,
    message jsonb,
    comparison jsonb,
    accepted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT accepted_message_pkey PRIMARY KEY (subscriber, message_id)
);
SELECT pg_extension_config_dump('@extschema@.accepted_message', '');
ALTER TABLE @extschema@.accepted_message
    ALTER COLUMN message SET STATISTICS 0,
    ALTER COLUMN comparison SET STATISTICS 0;

COMMENT ON TABLE @extschema@.accepted_message IS
    'Messages that a subscriber has accepted, so that a redelivery is recognised';
COMMENT ON COLUMN @extschema@.accepted_message.subscriber IS
    'Consumer, which is the scope of the message id; compared bytewise';
COMMENT ON COLUMN @extschema@.accepted_message.message_id IS
    'Message id from the producer, the same at every redelivery; compared bytewise';
COMMENT ON COLUMN @extschema@.accepted_message.message IS
    'Message, as far as the contract stores it, if one was passed; compared at redelivery';
COMMENT ON COLUMN @extschema@.accepted_message.comparison IS
    'Comparison options and digest of the message; NULL if the whole message is stored and compared for equality; '
    'JSON null if the id was abandoned or only a tombstone is left';
COMMENT ON COLUMN @extschema@.accepted_message.accepted_at IS 'Time at which the message was accepted';
COMMENT ON CONSTRAINT accepted_message_pkey ON @extschema@.accepted_message IS
    'Arbitrates between concurrent deliveries: only the one that inserts the message id is applied';
COMMENT ON INDEX @extschema@.accepted_message_pkey IS 'Used by every delivery to look up its message id';

-- The planner calls this support function when it plans a call of accept_message() or accept_position(). On Citus,
-- distribute_idempotency() also attaches it to every function whose calls can be delegated to a worker.
CREATE FUNCTION @extschema@.idempotency_plan_call(request internal) RETURNS internal
LANGUAGE c STABLE STRICT PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_plan_call_0_3';
COMMENT ON FUNCTION @extschema@.idempotency_plan_call(internal) IS
    'Internal: planner support function that rejects a statement that can lose a message, and keeps Citus from '
    'delegating a call that depends on its transaction or session';

CREATE FUNCTION @extschema@.accept_message(
    subscriber text,
    message_id text,
    message jsonb DEFAULT NULL,
    wait_timeout interval DEFAULT NULL
) RETURNS bool
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 SUPPORT @extschema@.idempotency_plan_call
AS 'MODULE_PATHNAME', 'idempotency_accept_message_0_1';

COMMENT ON FUNCTION @extschema@.accept_message(text, text, jsonb, interval) IS
    'Returns true for the first delivery of a message to a subscriber, which the current transaction then applies, '
    'and false for a redelivery, which writes nothing. Errors: 22023 invalid argument, message id reused with a '
    'different message, abandoned or gone, 42501 scope not granted, 55P03 message held by another transaction';

-- Both editions.
CREATE TYPE @extschema@.idempotency_acceptance AS (
    ordinality int8,
    message_id text,
    verdict text
);
COMMENT ON TYPE @extschema@.idempotency_acceptance IS
    'Result of accept_messages(). Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_acceptance.ordinality IS 'Position of the message in the array, from 1';
COMMENT ON COLUMN @extschema@.idempotency_acceptance.message_id IS 'Message id';
COMMENT ON COLUMN @extschema@.idempotency_acceptance.verdict IS
    'accepted: the current transaction applies the message; duplicate, duplicate_in_batch, mismatch, abandoned, gone; '
    'failed: the message id or the message is invalid';

CREATE TYPE @extschema@.idempotency_consumption AS (
    ordinality int8,
    message_id text,
    verdict text,
    response jsonb,
    sqlstate text,
    message text
);
COMMENT ON TYPE @extschema@.idempotency_consumption IS
    'Result of consume_batch(). Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_consumption.ordinality IS 'Position of the message in the array, from 1';
COMMENT ON COLUMN @extschema@.idempotency_consumption.message_id IS 'Message id';
COMMENT ON COLUMN @extschema@.idempotency_consumption.verdict IS
    'applied; failed; not_reached, after a failure; duplicate, duplicate_in_batch, mismatch, abandoned or gone';
COMMENT ON COLUMN @extschema@.idempotency_consumption.response IS 'Result of the effect';
COMMENT ON COLUMN @extschema@.idempotency_consumption.sqlstate IS 'SQLSTATE of the error, if the message failed';
COMMENT ON COLUMN @extschema@.idempotency_consumption.message IS 'Message of that error';

CREATE FUNCTION @extschema@.accept_messages(
    subscriber text,
    message_ids text[],
    messages jsonb[] DEFAULT NULL,
    wait_timeout interval DEFAULT NULL
) RETURNS SETOF @extschema@.idempotency_acceptance
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_accept_messages_0_1';

COMMENT ON FUNCTION @extschema@.accept_messages(text, text[], jsonb[], interval) IS
    'Like accept_message() for a batch of messages; returns one row each, in their order. Verdict accepted: the '
    'current transaction applies the message; duplicate, duplicate_in_batch, mismatch, abandoned, gone; failed: '
    'accept_message() would raise an error that says why. Errors: 22023 invalid argument, 42501 scope not granted, '
    '55P03 a message held by another transaction';

CREATE FUNCTION @extschema@.consume_batch(
    subscriber text,
    message_ids text[],
    messages jsonb[],
    effect regprocedure,
    on_error text DEFAULT 'continue',
    wait_timeout interval DEFAULT NULL
) RETURNS SETOF @extschema@.idempotency_consumption
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_consume_batch_0_1';

COMMENT ON FUNCTION @extschema@.consume_batch(text, text[], jsonb[], regprocedure, text, interval) IS
    'Applies the new messages of a batch, with the privileges and in the transaction of the caller: calls '
    'effect(message) for each, in their order, or effect(message_ids, messages) once for all. Returns one row each. '
    'Verdict applied; failed, which is rolled back; not_reached, after a failure if on_error is stop: deliver it '
    'again; otherwise that of accept_messages(). Errors: those of accept_messages(), 42883 no such function, and '
    'failures of the server, its locks, limits and connections';

-- The last accepted position of each subscriber in each stream.

-- Both editions.
CREATE TABLE @extschema@.accepted_position (
    subscriber text COLLATE "C" NOT NULL,
    stream text COLLATE "C" NOT NULL,
    "position" int8 NOT NULL,
    accepted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT accepted_position_pkey PRIMARY KEY (subscriber, stream)
);
SELECT pg_extension_config_dump('@extschema@.accepted_position', '');

COMMENT ON TABLE @extschema@.accepted_position IS
    'Last position of each stream that a subscriber has accepted, so that a redelivery is recognised';
COMMENT ON COLUMN @extschema@.accepted_position.subscriber IS 'Consumer; compared bytewise';
COMMENT ON COLUMN @extschema@.accepted_position.stream IS
    'Stream that the positions belong to, such as a topic and its partition; compared bytewise';
COMMENT ON COLUMN @extschema@.accepted_position."position" IS
    'Highest accepted position; a message at or below it is a redelivery';
COMMENT ON COLUMN @extschema@.accepted_position.accepted_at IS 'Time at which the position was accepted';
COMMENT ON CONSTRAINT accepted_position_pkey ON @extschema@.accepted_position IS
    'Arbitrates between concurrent deliveries: only the one that advances the position is applied';
COMMENT ON INDEX @extschema@.accepted_position_pkey IS 'Used by every delivery to look up the position';

CREATE FUNCTION @extschema@.accept_position(
    subscriber text,
    stream text,
    "position" int8,
    wait_timeout interval DEFAULT NULL
) RETURNS bool
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 SUPPORT @extschema@.idempotency_plan_call
AS 'MODULE_PATHNAME', 'idempotency_accept_position_0_1';

COMMENT ON FUNCTION @extschema@.accept_position(text, text, int8, interval) IS
    'Returns true for a message beyond the last accepted position of a stream, which the current transaction then '
    'applies, and false for a redelivery, which writes nothing. Errors: 22023 invalid argument, 42501 scope not '
    'granted, 55P03 position held by another transaction';

CREATE FUNCTION @extschema@.accept_positions(
    subscriber text,
    stream text,
    positions int8[],
    wait_timeout interval DEFAULT NULL
) RETURNS TABLE (
    ordinality int8,
    "position" int8,
    verdict text
)
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_accept_positions_0_2';

COMMENT ON FUNCTION @extschema@.accept_positions(text, text, int8[], interval) IS
    'Like accept_position() for a batch of positions of a stream, with one update; returns one row each, in their '
    'order. Verdict accepted: the current transaction applies the message; duplicate; failed: the position is NULL or '
    'negative. Errors: 22023 invalid argument, 42501 scope not granted, 55P03 position held by another transaction';

CREATE FUNCTION @extschema@.find_position(
    subscriber text,
    stream text
) RETURNS int8
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_find_position_0_1';

COMMENT ON FUNCTION @extschema@.find_position(text, text) IS
    'Returns the last position of a stream that a subscriber has accepted, or NULL if there is none; reads only and '
    'never waits. Errors: 22023 invalid argument, 42501 scope not granted';
