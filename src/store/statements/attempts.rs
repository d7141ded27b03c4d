//! The statements on attempts, their history and the provider secret.

use super::Template;
use crate::value::ColumnType::{Bigint, Int, Json, Text, Texts, Timestamp, Uuid};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AttemptAction {
    Find,
    Reserve,
    /// Updates an attempt's record, unless the record has changed since this call read it.
    Change,
    /// Lists the attempts that were released or whose lease has expired, without locking them.
    ListStale,
    /// Like `ListStale`, but planned with its parameter values, as Citus requires for a query on several shards.
    ListStaleOnShards,
    /// Locks and reads an attempt if it still has no valid lease. Skips it if another transaction has locked it.
    LockStale,
    History,
    AddHistory,
    Secret,
    CreateSecret,
}

/// Returns the text and the parameter types of an action's statement. In a statement on one attempt, $1 to $3 are its
/// scope, operation and request key.
pub fn statement(action: AttemptAction) -> Template {
    match action {
        AttemptAction::Find => (
            "SELECT request, comparison, state, response, http_status, sqlstate, message, detail, hint,
                    completed_at, attempt, lease_until, created_at,
                    token, recovery_point, recovery_data, provider_key, {xmin}
               FROM {schema}.idempotency_record
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3",
            &[Text, Text, Text],
        ),
        AttemptAction::Reserve => (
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
        // $4 to $11 are the values that this call has read, and $12 to $25 the new ones. The WHERE clause detects a
        // change since that read. It compares `xmin`, because reconciling a released attempt adds to its history but
        // leaves all column values of the record unchanged. It also compares the columns, in case the table owner lacks
        // the privilege to read `xmin`.
        AttemptAction::Change => (
            "UPDATE {schema}.idempotency_record
                SET state = $12, response = $13, http_status = $14, sqlstate = $15, message = $16, detail = $17,
                    hint = $18, completed_at = $19, attempt = $20, lease_until = $21, token = $22,
                    recovery_point = $23, recovery_data = $24, provider_key = $25
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 AND {xmin} OPERATOR(pg_catalog.=) $4
                AND state OPERATOR(pg_catalog.=) $5 AND COALESCE(attempt, 0) OPERATOR(pg_catalog.=) $6
                AND (lease_until OPERATOR(pg_catalog.=) $7 OR lease_until IS NULL AND $7 IS NULL)
                AND (token OPERATOR(pg_catalog.=) $8 OR token IS NULL AND $8 IS NULL)
                AND (recovery_point OPERATOR(pg_catalog.=) $9 OR recovery_point IS NULL AND $9 IS NULL)
                AND (recovery_data OPERATOR(pg_catalog.=) $10 OR recovery_data IS NULL AND $10 IS NULL)
                AND (provider_key OPERATOR(pg_catalog.=) $11 OR provider_key IS NULL AND $11 IS NULL)
             RETURNING created_at",
            &[
                Text, Text, Text, Bigint, Text, Int, Timestamp, Uuid, Text, Json, Text, Text, Json,
                Int, Text, Text, Text, Text, Timestamp, Int, Timestamp, Uuid, Text, Json, Text,
            ],
        ),
        // Lists up to $4 attempts whose lease ended by $1. Unless NULL, $2 selects the operation and $3 the scopes.
        // Released attempts, whose lease is -infinity, come last, so that they cannot crowd out the expired leases.
        AttemptAction::ListStale | AttemptAction::ListStaleOnShards => (
            "SELECT scope, operation, request_key
               FROM {schema}.idempotency_record
              WHERE state OPERATOR(pg_catalog.=) 'pending' AND lease_until OPERATOR(pg_catalog.<=) $1
                AND ($2 IS NULL OR operation OPERATOR(pg_catalog.=) $2)
                AND ($3 IS NULL OR scope OPERATOR(pg_catalog.=) ANY ($3))
              ORDER BY lease_until OPERATOR(pg_catalog.=) '-infinity', lease_until, attempt
              LIMIT $4",
            &[Timestamp, Text, Texts, Bigint],
        ),
        // Wrapping the lease condition in IS TRUE makes it unusable for an index scan, so that the planner chooses the
        // primary key instead of the index of unfinished attempts.
        AttemptAction::LockStale => (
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
        AttemptAction::History => (
            "SELECT event, attempt, token, note, happened_at, entry_id FROM {schema}.idempotency_attempt_history
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 ORDER BY happened_at",
            &[Text, Text, Text],
        ),
        AttemptAction::AddHistory => (
            "INSERT INTO {schema}.idempotency_attempt_history
                    (scope, operation, request_key, event, attempt, token, note, happened_at,
                     role, login_role, application_name)
             VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)",
            &[
                Text, Text, Text, Text, Int, Uuid, Text, Timestamp, Text, Text, Text,
            ],
        ),
        AttemptAction::Secret => ("SELECT secret FROM {schema}.idempotency_provider_secret", &[]),
        AttemptAction::CreateSecret => (
            "INSERT INTO {schema}.idempotency_provider_secret DEFAULT VALUES ON CONFLICT DO NOTHING",
            &[],
        ),
    }
}
