//! The statements on `idempotency_late_transaction`, and the parts of a purge that read it. A transaction is late if it
//! commits long after its records' timestamps. Their retention then counts from its commit, `seen_at`.
//!
//! A purge applies the rule of `idempotency_visible_at()`, but searches the table once per batch, because a GiST search
//! costs more than purging a record. The range expressions must match those of the indexes, or these are not used.
//!
//! A purge fixes the search path. [`INSERT`] can run with the caller's, so it qualifies every name.

use crate::store::layout::LATE;
use crate::store::statements::Template;
use crate::value::ColumnType::{Text, Timestamp};

/// The time from the start to the commit of row `l`. It has no end until a prepared transaction is seen committed.
const PERIOD: &str = "tstzrange(LEAST(l.started_at, l.seen_at), l.seen_at)";
const FIRST_ID: &str = "l.transaction_id::text::int8";
const SEEN_AT: &str = "max(COALESCE(l.seen_at, 'infinity'))";
/// The range of transaction IDs in row `l`.
const IDS: &str =
    "int8range(l.transaction_id::text::int8, l.last_transaction_id::text::int8, '[]')";
/// Whether row `l` has a range of IDs. `ignores_range` marks a row that must be matched by time instead.
const HAS_IDS: &str = "l.last_transaction_id IS NOT NULL AND l.ignores_range IS NOT TRUE";

/// Returns an SQL expression for the earliest record timestamp that must be retained. That is `expired_before`, or the
/// earlier start of a late transaction that was still open then. `schema` is already quoted.
pub fn cutoff(schema: &str, expired_before: &str) -> String {
    format!(
        "LEAST({expired_before}, (SELECT min(l.started_at) FROM {schema}.{LATE} AS l \
          WHERE l.started_at IS NOT NULL AND {PERIOD} @> {expired_before}))"
    )
}

/// Returns two fragments of `purge_step.sql`. The first has the CTEs that find the late transactions that may have
/// written the records in its CTE `candidate`. The second is the latest commit time among those that may have written
/// candidate `c`, or NULL or a time before `c.stored_at` if there is none. `schema` is already quoted.
pub fn commit_time_lookup(schema: &str) -> (String, String) {
    let late = format!("{schema}.{LATE} AS l");
    // `bounds` spans the candidates' times and transaction IDs, and `writers` has the late IDs within that span. In
    // `periods`, `ends` is the running maximum of the commit times, in order of start. So one binary search in `starts`
    // finds the latest commit among the transactions that started before the record was stored.
    let ctes = format!(
        "bounds AS MATERIALIZED (\
           SELECT tstzrange(min(c.stored_at), max(c.stored_at), '[]') AS times, \
                  int8range(min(c.id), max(c.id), '[]') AS ids, \
                  array_agg(c.writer) AS writers \
             FROM candidate AS c WHERE c.id IS NOT NULL HAVING min(c.id) IS NOT NULL\
         ), writers AS MATERIALIZED (\
           SELECT range_agg(w.ids) AS ids FROM (\
             SELECT int8range({FIRST_ID}, {FIRST_ID}, '[]') FROM {late} \
              WHERE l.transaction_id = ANY ((SELECT b.writers FROM bounds AS b)::xid[]) \
              UNION ALL SELECT {IDS} FROM {late} \
              WHERE {HAS_IDS} AND {IDS} && (SELECT b.ids FROM bounds AS b)) AS w (ids)\
         ), periods AS MATERIALIZED (\
           SELECT array_agg(p.started_at ORDER BY p.started_at) AS starts, \
                  array_agg(p.seen_at ORDER BY p.started_at) AS ends \
             FROM (SELECT l.started_at, {SEEN_AT} OVER (ORDER BY l.started_at) AS seen_at FROM {late} \
                    WHERE l.started_at IS NOT NULL \
                      AND {PERIOD} && (SELECT b.times FROM bounds AS b)) AS p\
         )"
    );
    let commit = format!(
        "GREATEST(CASE WHEN (SELECT w.ids FROM writers AS w) @> c.id \
                       THEN (SELECT {SEEN_AT} FROM {late} \
                              WHERE l.transaction_id = c.writer OR {HAS_IDS} AND {IDS} @> c.id) END, \
                  (SELECT p.ends FROM periods AS p)[width_bucket(c.stored_at, (SELECT p.starts FROM periods AS p))])"
    );
    (ctes, commit)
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
