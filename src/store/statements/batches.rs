//! The statements on the records of many keys. $1 and $3 are parallel arrays of account IDs or scopes and of request
//! keys, and $2 is the operation.
//!
//! OFFSET 0 forces one index lookup for each key. With a plain join, a plan that was cached while the table was empty
//! would read the whole table. For that reason, an UPDATE finds its rows in such a subquery, and joins them by `ctid`.

use super::Template;
use crate::value::ColumnType::{Bigints, Jsons, Text, Texts, Timestamp};

/// Each row starts with its key's position in the arrays, from 1.
pub const FIND_DEBITS: Template = (
    "SELECT k.n, r.*
       FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($3)) WITH ORDINALITY AS k (id, key, n),
            LATERAL (SELECT request, response, created_at, {xmin} FROM {schema}.request_result
                      WHERE account_id OPERATOR(pg_catalog.=) k.id AND operation OPERATOR(pg_catalog.=) $2
                        AND request_key OPERATOR(pg_catalog.=) k.key OFFSET 0) AS r",
    &[Bigints, Text, Texts],
);

/// Like [`FIND_DEBITS`].
pub const FIND_REQUESTS: Template = (
    "SELECT k.n, r.*
       FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($3)) WITH ORDINALITY AS k (id, key, n),
            LATERAL (SELECT request, comparison, state, response, http_status, sqlstate, message, detail, hint,
                            completed_at, attempt, lease_until, created_at, {xmin}
                       FROM {schema}.idempotency_record
                      WHERE scope OPERATOR(pg_catalog.=) k.id AND operation OPERATOR(pg_catalog.=) $2
                        AND request_key OPERATOR(pg_catalog.=) k.key OFFSET 0) AS r",
    &[Texts, Text, Texts],
);

/// Inserts records with the requests $4 and the responses $5, in the order of the arrays. Returns the keys that were
/// new, in the same order.
pub const RESERVE_DEBITS: Template = (
    "INSERT INTO {schema}.request_result (operation, account_id, request_key, request, response)
     SELECT $2, k.* FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($3), pg_catalog.unnest($4),
                                    pg_catalog.unnest($5)) AS k
     ON CONFLICT (account_id, operation, request_key) DO NOTHING RETURNING account_id, operation, request_key",
    &[Bigints, Text, Texts, Jsons, Jsons],
);

/// Like [`RESERVE_DEBITS`], for pending records with the requests $4 and the comparison rules $5.
pub const RESERVE_REQUESTS: Template = (
    "INSERT INTO {schema}.idempotency_record (operation, state, scope, request_key, request, comparison)
     SELECT $2, 'pending', k.* FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($3), pg_catalog.unnest($4),
                                               pg_catalog.unnest($5)) AS k
     ON CONFLICT (scope, operation, request_key) DO NOTHING RETURNING scope, operation, request_key",
    &[Texts, Text, Texts, Jsons, Jsons],
);

/// Stores the responses $4 in reserved debits. NULL turns a debit into a refusal; see `record/debit.rs`.
pub const FINISH_DEBITS: Template = (
    "UPDATE {schema}.request_result AS r
        SET request = CASE WHEN k.response IS NULL THEN 'null' ELSE r.request END,
            response = COALESCE(k.response, r.request)
       FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($3), pg_catalog.unnest($4)) AS k (id, key, response),
            LATERAL (SELECT tableoid, ctid FROM {schema}.request_result
                      WHERE account_id OPERATOR(pg_catalog.=) k.id AND operation OPERATOR(pg_catalog.=) $2
                        AND request_key OPERATOR(pg_catalog.=) k.key OFFSET 0) AS f
      WHERE r.ctid OPERATOR(pg_catalog.=) f.ctid AND r.tableoid OPERATOR(pg_catalog.=) f.tableoid RETURNING 1",
    &[Bigints, Text, Texts, Jsons],
);

/// Completes reserved requests with the responses $4 and the HTTP statuses $5, at the time $6.
pub const FINISH_REQUESTS: Template = (
    "UPDATE {schema}.idempotency_record AS r
        SET state = 'completed', response = k.response, http_status = k.status, completed_at = $6
       FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($3), pg_catalog.unnest($4), pg_catalog.unnest($5))
                AS k (id, key, response, status),
            LATERAL (SELECT tableoid, ctid FROM {schema}.idempotency_record
                      WHERE scope OPERATOR(pg_catalog.=) k.id AND operation OPERATOR(pg_catalog.=) $2
                        AND request_key OPERATOR(pg_catalog.=) k.key OFFSET 0) AS f
      WHERE r.ctid OPERATOR(pg_catalog.=) f.ctid AND r.tableoid OPERATOR(pg_catalog.=) f.tableoid RETURNING 1",
    &[Texts, Text, Texts, Jsons, Bigints, Timestamp],
);
