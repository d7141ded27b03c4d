//! The statements on the record of one key. An insert returns no row if the key exists.

use super::Template;
use crate::value::ColumnType::{Bigint, Int, Json, Text, Timestamp, Uuid};

pub const FIND_DEBIT: Template = (
    "SELECT request, response, created_at, {xmin} FROM {schema}.request_result
      WHERE account_id OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3",
    &[Bigint, Text, Text],
);

pub const FIND_CREDIT: Template = (
    "SELECT account_id, amount, message, processed_at, {xmin} FROM {schema}.processed_message
      WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) $2",
    &[Text, Uuid],
);

pub const FIND_MESSAGE: Template = (
    "SELECT message, comparison, accepted_at, {xmin} FROM {schema}.accepted_message
      WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) $2",
    &[Text, Text],
);

pub const FIND_REQUEST: Template = (
    "SELECT request, comparison, state, response, http_status, sqlstate, message, detail, hint,
            completed_at, attempt, lease_until, created_at, {xmin}
       FROM {schema}.idempotency_record
      WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3",
    &[Text, Text, Text],
);

pub const RESERVE_DEBIT: Template = (
    "INSERT INTO {schema}.request_result (account_id, operation, request_key, request, response)
     VALUES ($1, $2, $3, $4, $5)
     ON CONFLICT (account_id, operation, request_key) DO NOTHING RETURNING created_at",
    &[Bigint, Text, Text, Json, Json],
);

pub const RESERVE_CREDIT: Template = (
    "INSERT INTO {schema}.processed_message (subscriber, message_id, account_id, amount, message)
     VALUES ($1, $2, $3, $4, $5)
     ON CONFLICT (subscriber, message_id) DO NOTHING RETURNING processed_at",
    &[Text, Uuid, Bigint, Bigint, Json],
);

pub const RESERVE_MESSAGE: Template = (
    "INSERT INTO {schema}.accepted_message (subscriber, message_id, message, comparison)
     VALUES ($1, $2, $3, $4)
     ON CONFLICT (subscriber, message_id) DO NOTHING RETURNING accepted_at",
    &[Text, Text, Json, Json],
);

pub const RESERVE_REQUEST: Template = (
    "INSERT INTO {schema}.idempotency_record
            (scope, operation, request_key, request, comparison, state, response, http_status,
             sqlstate, message, detail, hint, completed_at)
     VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)
     ON CONFLICT (scope, operation, request_key) DO NOTHING RETURNING created_at",
    &[
        Text, Text, Text, Json, Json, Text, Json, Int, Text, Text, Text, Text, Timestamp,
    ],
);

/// Stores the response $4 in the record of a debit that this transaction has reserved.
pub const FINISH_DEBIT: Template = (
    "UPDATE {schema}.request_result SET response = $4
      WHERE account_id OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
    &[Bigint, Text, Text, Json],
);

/// Turns a debit that this transaction has reserved into a refusal; see `record/debit.rs`.
pub const REFUSE_DEBIT: Template = (
    "UPDATE {schema}.request_result SET request = 'null', response = request
      WHERE account_id OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
    &[Bigint, Text, Text],
);

/// Stores the new state and the result ($4 to $11) in the record that this transaction has reserved.
pub const FINISH_REQUEST: Template = (
    "UPDATE {schema}.idempotency_record
        SET state = $4, response = $5, http_status = $6, sqlstate = $7, message = $8, detail = $9,
            hint = $10, completed_at = $11
      WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
    &[
        Text, Text, Text, Text, Json, Int, Text, Text, Text, Text, Timestamp,
    ],
);

/// Like [`FINISH_REQUEST`], but changes the record only if it is in state $4, and otherwise returns no row.
pub const TRANSITION: Template = (
    "UPDATE {schema}.idempotency_record
        SET state = $5, response = $6, http_status = $7, sqlstate = $8, message = $9, detail = $10,
            hint = $11, completed_at = $12
      WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3 AND state OPERATOR(pg_catalog.=) $4
     RETURNING created_at",
    &[
        Text, Text, Text, Text, Text, Json, Int, Text, Text, Text, Text, Timestamp,
    ],
);

/// Deletes the record that this call has reserved, which frees its key.
pub const DELETE_RESERVATION: Template = (
    "DELETE FROM {schema}.idempotency_record
      WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
        AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
    &[Text, Text, Text],
);
