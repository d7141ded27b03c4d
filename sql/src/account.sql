-- Accounts, and the functions that debit and credit them once per key.

-- Both editions.
CREATE TABLE @extschema@.account (
    account_id int8 NOT NULL,
    balance int8 NOT NULL,
    CONSTRAINT account_pkey PRIMARY KEY (account_id),
    CONSTRAINT account_balance_check CHECK (balance >= 0)
);
SELECT pg_extension_config_dump('@extschema@.account', '');

COMMENT ON TABLE @extschema@.account IS 'Account balances, changed by debit_once() and consume_once()';
COMMENT ON COLUMN @extschema@.account.account_id IS 'Account number; the scope of its request keys';
COMMENT ON COLUMN @extschema@.account.balance IS 'Balance in the smallest unit of the currency; never negative';
COMMENT ON CONSTRAINT account_pkey ON @extschema@.account IS 'One row per account';
COMMENT ON CONSTRAINT account_balance_check ON @extschema@.account IS 'No account is overdrawn';
COMMENT ON INDEX @extschema@.account_pkey IS 'Used by every debit and credit to look up the account';

-- Both editions.
CREATE TABLE @extschema@.request_result (
    account_id int8 NOT NULL,
    operation text COLLATE "C" NOT NULL,
    request_key text COLLATE "C" NOT NULL,
    request jsonb NOT NULL,
    response jsonb NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT request_result_pkey PRIMARY KEY (account_id, operation, request_key),
    CONSTRAINT request_result_account_id_fkey FOREIGN KEY (account_id)
        REFERENCES @extschema@.account (account_id)
);
SELECT pg_extension_config_dump('@extschema@.request_result', '');
ALTER TABLE @extschema@.request_result
    ALTER COLUMN request SET STATISTICS 0,
    ALTER COLUMN response SET STATISTICS 0;

COMMENT ON TABLE @extschema@.request_result IS 'Debits, with the responses that retries get';
COMMENT ON COLUMN @extschema@.request_result.account_id IS 'Account, which is the scope of the key';
COMMENT ON COLUMN @extschema@.request_result.operation IS 'Name and version of the operation, debit:v1';
COMMENT ON COLUMN @extschema@.request_result.request_key IS
    'Idempotency key that the client has chosen for the request; compared bytewise';
COMMENT ON COLUMN @extschema@.request_result.request IS 'Request, compared with that of each retry';
COMMENT ON COLUMN @extschema@.request_result.response IS
    'Stored response; JSON null only inside the transaction that performs the request';
COMMENT ON COLUMN @extschema@.request_result.created_at IS 'Time at which the record was created';
COMMENT ON CONSTRAINT request_result_pkey ON @extschema@.request_result IS
    'Arbitrates between concurrent requests: only the one that inserts the key is performed';
COMMENT ON CONSTRAINT request_result_account_id_fkey ON @extschema@.request_result IS 'The account must exist';
COMMENT ON INDEX @extschema@.request_result_pkey IS 'Used by every call to look up its key';

-- Both editions.
CREATE TABLE @extschema@.processed_message (
    subscriber text COLLATE "C" NOT NULL,
    message_id uuid NOT NULL,
    account_id int8 NOT NULL,
    amount int8 DEFAULT NULL,
    message jsonb DEFAULT NULL,
    processed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT processed_message_pkey PRIMARY KEY (subscriber, message_id),
    CONSTRAINT processed_message_account_id_fkey FOREIGN KEY (account_id)
        REFERENCES @extschema@.account (account_id)
);
SELECT pg_extension_config_dump('@extschema@.processed_message', '');
ALTER TABLE @extschema@.processed_message
    ALTER COLUMN message SET STATISTICS 0;

COMMENT ON TABLE @extschema@.processed_message IS
    'Messages that consume_once() has applied to an account, so that a redelivery is not applied again';
COMMENT ON COLUMN @extschema@.processed_message.subscriber IS
    'Consumer, which is the scope of the message id; compared bytewise';
COMMENT ON COLUMN @extschema@.processed_message.message_id IS
    'Message id from the producer, the same at every redelivery';
COMMENT ON COLUMN @extschema@.processed_message.account_id IS 'Account that was credited; compared at redelivery';
COMMENT ON COLUMN @extschema@.processed_message.amount IS
    'Amount that was credited; compared at redelivery. NULL if the application inserted the row itself: then only the '
    'account is compared';
COMMENT ON COLUMN @extschema@.processed_message.message IS
    'Message that was passed to consume_once(), if any; compared at redelivery';
COMMENT ON COLUMN @extschema@.processed_message.processed_at IS 'Time at which the message was applied';
COMMENT ON CONSTRAINT processed_message_pkey ON @extschema@.processed_message IS
    'Arbitrates between concurrent deliveries: only the one that inserts the message id is applied';
COMMENT ON CONSTRAINT processed_message_account_id_fkey ON @extschema@.processed_message IS 'The account must exist';
COMMENT ON INDEX @extschema@.processed_message_pkey IS 'Used by every delivery to look up its message id';

CREATE FUNCTION @extschema@.debit_once(
    account_id int8,
    request_key text,
    amount int8
) RETURNS jsonb
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_debit_once_0_1';

COMMENT ON FUNCTION @extschema@.debit_once(int8, text, int8) IS
    'Debits an account once per key and returns {"balance": n}; a retry gets the first response. Errors: 22023 '
    'invalid argument, key reused with a different request, or abandoned, 23503 no such account, 42501 scope not '
    'granted, 55P03 key held by another transaction, P0001 insufficient balance';

CREATE FUNCTION @extschema@.debit_request(
    account_id int8,
    request_key text,
    amount int8
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_debit_request_0_1';

COMMENT ON FUNCTION @extschema@.debit_request(int8, text, int8) IS
    'Like debit_once(), but returns a row that also says whether the response is replayed. Errors: those of '
    'debit_once()';

CREATE FUNCTION @extschema@.debit_batch(
    account_ids int8[],
    request_keys text[],
    amounts int8[]
) RETURNS SETOF @extschema@.idempotency_item
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_debit_batch_0_19';

COMMENT ON FUNCTION @extschema@.debit_batch(int8[], text[], int8[]) IS
    'Like debit_once() for each item, in their order, with one update of each account; returns one row for each. An '
    'insufficient balance is stored as a refusal. Errors: 22023 invalid array, 42501 scope not granted, 55P03 key '
    'held by another transaction';

CREATE FUNCTION @extschema@.consume_once(
    subscriber text,
    message_id uuid,
    account_id int8,
    amount int8,
    message jsonb DEFAULT NULL
) RETURNS int8
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_consume_once_0_1';

COMMENT ON FUNCTION @extschema@.consume_once(text, uuid, int8, int8, jsonb) IS
    'Credits an account once per subscriber and message id, and returns the new balance; a redelivery changes nothing '
    'and returns NULL. Errors: 22023 invalid argument, or message id reused with a different account, amount or '
    'message, 23503 no such account, 42501 scope not granted, 55P03 message held by another transaction, 22003 '
    'balance out of range';
