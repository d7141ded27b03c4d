//! The statements on `idempotency_late_transaction`, and the parts of a purge that read it. A transaction is late if it
//! commits long after its records' timestamps. Their retention then counts from its commit, `seen_at`.
//!
//! A purge applies the rule of `idempotency_visible_at()`, which matches a record by its time and by its transaction ID.
//! A GiST search costs more than purging a record, so the purge reads the table once per batch where it can. The range
//! expressions must match those of the indexes, or these are not used.
//!
//! A purge fixes the search path. [`INSERT`] can run with the caller's, so it qualifies every name.

use crate::store::layout::LATE;
use crate::store::statements::Template;
use crate::value::ColumnType::{Text, Timestamp};

/// The time from the start to the commit of row `l`. It has no end until a prepared transaction is seen committed.
const PERIOD: &str = "tstzrange(LEAST(l.started_at, l.seen_at), l.seen_at)";
const FIRST_ID: &str = "l.transaction_id::text::int8";
const RECORD_ID: &str = "r.xmin::text::int8";
const SEEN_AT: &str = "max(COALESCE(l.seen_at, 'infinity'))";
/// The range of transaction IDs in row `l`.
const IDS: &str =
    "int8range(l.transaction_id::text::int8, l.last_transaction_id::text::int8, '[]')";
/// Whether row `l` has a range of IDs. `ignores_range` marks a row that must be matched by time instead.
const HAS_IDS: &str = "l.last_transaction_id IS NOT NULL AND l.ignores_range IS NOT TRUE";

/// Returns an SQL expression for the earliest record timestamp that may belong to a commit at or after `limit`. That is
/// `limit`, or the earlier start of a late transaction that was still open then. `schema` is already quoted.
pub fn cutoff(schema: &str, limit: &str) -> String {
    format!(
        "LEAST({limit}, (SELECT min(l.started_at) FROM {schema}.{LATE} AS l \
          WHERE l.started_at IS NOT NULL AND {PERIOD} @> {limit}))"
    )
}

/// Returns the query of the CTE `late_ids`: the IDs of all late transactions as a multirange, or NULL if there is none.
/// If the table has more rows than the batch has records, $3, reading it would cost more than a search for each record.
/// The result then contains every ID.
pub fn ids(schema: &str) -> String {
    format!(
        "SELECT CASE WHEN count(*) > $3 THEN '{{(,)}}' ELSE range_agg(l.ids) END AS ids \
           FROM (SELECT CASE WHEN {HAS_IDS} THEN {IDS} ELSE int8range({FIRST_ID}, {FIRST_ID}, '[]') END \
                   FROM {schema}.{LATE} AS l LIMIT $3::int8 + 1) AS l (ids)"
    )
}

/// Returns an SQL expression for the latest commit time among the late transactions that have the ID of record `r`, or
/// NULL if there is none. It searches the table only for the IDs in the CTE `late_ids`.
pub fn commit_by_id(schema: &str) -> String {
    let ids = "(SELECT i.ids FROM late_ids AS i)";
    format!(
        "CASE WHEN {ids} IS NOT NULL AND {ids} @> {RECORD_ID} \
              THEN (SELECT {SEEN_AT} FROM {schema}.{LATE} AS l \
                     WHERE l.transaction_id = r.xmin OR {HAS_IDS} AND {IDS} @> {RECORD_ID}) END"
    )
}

/// Returns the query of the CTE `periods`: the late transactions that overlap the times in the CTE `bounds`, in order
/// of start. `ends` is the running maximum of their commit times, so that [`commit_by_period`] needs one binary search.
pub fn periods(schema: &str) -> String {
    format!(
        "SELECT array_agg(p.started_at ORDER BY p.started_at) AS starts, \
                array_agg(p.seen_at ORDER BY p.started_at) AS ends \
           FROM (SELECT l.started_at, {SEEN_AT} OVER (ORDER BY l.started_at) AS seen_at FROM {schema}.{LATE} AS l \
                  WHERE l.started_at IS NOT NULL AND {PERIOD} && (SELECT b.times FROM bounds AS b)) AS p"
    )
}

/// Returns an SQL expression for the latest commit time among the late transactions that were open at `stored_at`. If
/// there is none, it is NULL or an earlier time.
pub fn commit_by_period(stored_at: &str) -> String {
    format!(
        "(SELECT p.ends FROM periods AS p)[width_bucket({stored_at}, (SELECT p.starts FROM periods AS p))]"
    )
}

/// Adds a transaction to `idempotency_late_transaction`. $1 lists its ID and those of its subtransactions, separated by
/// commas. A row stores the lowest and, if it differs, the highest ID in one block of 2^31, so that it never spans a
/// wraparound.
///
/// $2 is when the records become visible, or NULL for a prepared transaction. The clock is read again because the
/// statement may have waited for a lock on the table. The start time is capped at the earliest record timestamp, $3, in
/// case the clock has stepped back.
pub const INSERT: Template = (
    "INSERT INTO {schema}.idempotency_late_transaction (transaction_id, last_transaction_id, seen_at, started_at)
     SELECT pg_catalog.min(n.number)::pg_catalog.text::pg_catalog.xid,
            CASE WHEN pg_catalog.max(n.number) OPERATOR(pg_catalog.>) pg_catalog.min(n.number)
                 THEN pg_catalog.max(n.number)::pg_catalog.text::pg_catalog.xid END,
            CASE WHEN $2 IS NOT NULL THEN GREATEST($2, pg_catalog.clock_timestamp()) END,
            LEAST(pg_catalog.now(), $3)
       FROM pg_catalog.unnest(pg_catalog.string_to_array($1, ',')::pg_catalog.int8[]) AS n (number)
      GROUP BY n.number OPERATOR(pg_catalog.>>) 31",
    &[Text, Timestamp, Timestamp],
);
