//! The statements on attempts, their history and the provider secret.

use super::Constant;
use crate::value::ColumnType::{Bigint, Int, Json, Text, Texts, Timestamp, Uuid};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OnAttempts {
    Find,
    Reserve,
    /// Updates the row version that was read, if it is still current.
    Change,
    /// Lists expired and released attempts without locking them.
    ListStale,
    /// The same statement, planned with its parameter values, as Citus requires for a query on several shards.
    ListStaleOnShards,
    /// Locks and reads an attempt if it is still stale and not locked.
    LockStale,
    History,
    AddHistory,
    Secret,
    MakeSecret,
}

pub fn of(action: OnAttempts) -> Constant {
    match action {
        OnAttempts::Find => (
            "SELECT request, comparison, state, response, http_status, sqlstate, message, detail, hint,
                    completed_at, attempt, lease_until, created_at,
                    token, recovery_point, recovery_data, provider_key, {xmin}
               FROM {schema}.idempotency_record
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3",
            &[Text, Text, Text],
        ),
        OnAttempts::Reserve => (
            "INSERT INTO {schema}.idempotency_record
                    (scope, operation, request_key, request, comparison, state, response, http_status,
                     sqlstate, message, detail, hint, completed_at,
                     attempt, lease_until, token, recovery_point, recovery_data, provider_key)
             VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19)
             ON CONFLICT (scope, operation, request_key) DO NOTHING RETURNING created_at",
            &[
                Text, Text, Text, Json, Json, Text, Json, Int, Text, Text, Text, Text, Timestamp,
                Int, Timestamp, Uuid, Text, Json, Text,
            ],
        ),
        // Compares xmin, because a verdict on a released attempt changes its history but none of its columns.
        OnAttempts::Change => (
            "UPDATE {schema}.idempotency_record
                SET state = $6, response = $7, http_status = $8, sqlstate = $9, message = $10, detail = $11,
                    hint = $12, completed_at = $13, attempt = $14, lease_until = $15, token = $16,
                    recovery_point = $17, recovery_data = $18, provider_key = $19
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 AND {xmin} OPERATOR(pg_catalog.=) $4
                AND (token OPERATOR(pg_catalog.=) $5 OR token IS NULL AND $5 IS NULL)
             RETURNING created_at",
            &[
                Text, Text, Text, Bigint, Uuid, Text, Json, Int, Text, Text, Text, Text, Timestamp,
                Int, Timestamp, Uuid, Text, Json, Text,
            ],
        ),
        OnAttempts::ListStale | OnAttempts::ListStaleOnShards => (
            "SELECT scope, operation, request_key
               FROM {schema}.idempotency_record
              WHERE state OPERATOR(pg_catalog.=) 'pending' AND lease_until OPERATOR(pg_catalog.<=) $1
                AND ($2 IS NULL OR operation OPERATOR(pg_catalog.=) $2)
                AND ($3 IS NULL OR scope OPERATOR(pg_catalog.=) ANY ($3))
              ORDER BY lease_until OPERATOR(pg_catalog.=) '-infinity', lease_until, attempt
              LIMIT $4",
            &[Timestamp, Text, Texts, Bigint],
        ),
        // IS TRUE keeps the planner from scanning the index of unfinished attempts instead of the primary key.
        OnAttempts::LockStale => (
            "SELECT request, comparison, state, response, http_status, sqlstate, message, detail, hint,
                    completed_at, attempt, lease_until, created_at,
                    token, recovery_point, recovery_data, provider_key, {xmin}
               FROM {schema}.idempotency_record
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3
                AND (state OPERATOR(pg_catalog.=) 'pending' AND lease_until OPERATOR(pg_catalog.<=) $4) IS TRUE
                FOR UPDATE SKIP LOCKED",
            &[Text, Text, Text, Timestamp],
        ),
        OnAttempts::History => (
            "SELECT event, attempt, token, note, happened_at FROM {schema}.idempotency_attempt_history
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 ORDER BY happened_at",
            &[Text, Text, Text],
        ),
        OnAttempts::AddHistory => (
            "INSERT INTO {schema}.idempotency_attempt_history
                    (scope, operation, request_key, event, attempt, token, note, happened_at,
                     role, login_role, application_name)
             VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)",
            &[
                Text, Text, Text, Text, Int, Uuid, Text, Timestamp, Text, Text, Text,
            ],
        ),
        OnAttempts::Secret => ("SELECT secret FROM {schema}.idempotency_provider_secret", &[]),
        OnAttempts::MakeSecret => (
            "INSERT INTO {schema}.idempotency_provider_secret DEFAULT VALUES ON CONFLICT DO NOTHING",
            &[],
        ),
    }
}
