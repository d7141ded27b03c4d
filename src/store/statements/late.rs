//! The statements on `idempotency_late_transaction`, and the parts of a purge that read it. A transaction is late if it
//! commits long after its records' timestamps. Their retention then counts from its commit, `seen_at`.
//!
//! A purge applies the rule of `idempotency_visible_at()`, but searches the table once per batch, because a GiST search
//! costs more than purging a record. The range expressions must match those of the indexes, or these are not used.
//!
//! A purge fixes the search path. [`insert`] can run with the caller's, so it qualifies every name.

use crate::pg::extension;
use crate::store::layout::LATE;
use crate::store::statements::{Statement, quoted};
use crate::value::ColumnType::{Text, Timestamp};
use pgrx::pg_sys::Oid;

/// The time from the start to the commit of row `l`. It has no end until a prepared transaction is seen committed.
const PERIOD: &str = "tstzrange(LEAST(l.started_at, l.seen_at), l.seen_at)";
const FIRST_ID: &str = "l.transaction_id::text::int8";
const SEEN_AT: &str = "max(COALESCE(l.seen_at, 'infinity'))";

/// The optional columns that the installed extension version has.
#[derive(Clone, Copy)]
pub struct LateColumns {
    /// Ranges of transaction IDs, since 0.2.0.
    pub has_ranges: bool,
    /// The start of each transaction, since 0.5.0.
    pub has_periods: bool,
}

impl LateColumns {
    pub fn lookup(table: Oid) -> Self {
        LateColumns {
            has_ranges: extension::has_column(table, c"last_transaction_id"),
            has_periods: extension::has_column(table, c"started_at"),
        }
    }

    /// Returns an SQL expression for the earliest record timestamp that must be retained. That is `expired_before`, or
    /// the earlier start of a late transaction that was still open then, if starts are stored. `schema` is quoted.
    pub fn cutoff(self, schema: &str, expired_before: &str) -> String {
        if !self.has_periods {
            return expired_before.to_owned();
        }
        format!(
            "LEAST({expired_before}, (SELECT min(l.started_at) FROM {schema}.{LATE} AS l \
              WHERE l.started_at IS NOT NULL AND {PERIOD} @> {expired_before}))"
        )
    }

    /// Returns two fragments of `purge_step.sql`. The first has the CTEs that find the late transactions that may have
    /// written the records in its CTE `candidate`. The second is the latest commit time among those that may have
    /// written candidate `c`, or NULL or a time before `c.stored_at` if there is none. `schema` is already quoted.
    pub fn commit_time_lookup(self, schema: &str) -> (String, String) {
        let late = format!("{schema}.{LATE} AS l");
        let has_id = self.range_matches("@> c.id");
        let has_any_id = self.range_matches("&& (SELECT b.ids FROM bounds AS b)");
        // `bounds` spans the candidates' times and transaction IDs, and `writers` has the late IDs within that span.
        let mut ctes = format!(
            "bounds AS MATERIALIZED (\
               SELECT tstzrange(min(c.stored_at), max(c.stored_at), '[]') AS times, \
                      int8range(min(c.id), max(c.id), '[]') AS ids, \
                      array_agg(c.writer) AS writers \
                 FROM candidate AS c WHERE c.id IS NOT NULL HAVING min(c.id) IS NOT NULL\
             ), writers AS MATERIALIZED (\
               SELECT range_agg(w.ids) AS ids FROM (\
                 SELECT int8range({FIRST_ID}, {FIRST_ID}, '[]') FROM {late} \
                  WHERE l.transaction_id = ANY ((SELECT b.writers FROM bounds AS b)::xid[]) \
                  UNION ALL SELECT {ids} FROM {late} WHERE {has_any_id}) AS w (ids)\
             )",
            ids = self.id_range()
        );
        let mut commit = format!(
            "CASE WHEN (SELECT w.ids FROM writers AS w) @> c.id \
                  THEN (SELECT {SEEN_AT} FROM {late} \
                         WHERE l.transaction_id = c.writer OR {has_id}) END"
        );
        if self.has_periods {
            // `ends` is the running maximum of the commit times, in order of start. So one binary search in `starts`
            // finds the latest commit among the transactions that started before the record was stored.
            ctes += &format!(
                ", periods AS MATERIALIZED (\
                   SELECT array_agg(p.started_at ORDER BY p.started_at) AS starts, \
                          array_agg(p.seen_at ORDER BY p.started_at) AS ends \
                     FROM (SELECT l.started_at, {SEEN_AT} OVER (ORDER BY l.started_at) AS seen_at FROM {late} \
                            WHERE l.started_at IS NOT NULL \
                              AND {PERIOD} && (SELECT b.times FROM bounds AS b)) AS p\
                 )"
            );
            commit = format!(
                "GREATEST({commit}, (SELECT p.ends FROM periods AS p)\
                                    [width_bucket(c.stored_at, (SELECT p.starts FROM periods AS p))])"
            );
        }
        (ctes, commit)
    }

    /// Returns an SQL expression for the range of transaction IDs in row `l` of `idempotency_late_transaction`.
    fn id_range(self) -> String {
        let last = if self.has_ranges {
            "l.last_transaction_id::text::int8"
        } else {
            FIRST_ID
        };
        format!("int8range({FIRST_ID}, {last}, '[]')")
    }

    /// Returns the SQL condition that row `l` of `idempotency_late_transaction` has a range of transaction IDs that
    /// satisfies `test`, an operator with its right operand. `ignores_range`, which exists only with `has_periods`,
    /// marks a row that must be matched by time instead. The condition is false if the table stores no ranges.
    fn range_matches(self, test: &str) -> String {
        let is_usable = if self.has_periods {
            "l.last_transaction_id IS NOT NULL AND l.ignores_range IS NOT TRUE"
        } else if self.has_ranges {
            "l.last_transaction_id IS NOT NULL"
        } else {
            "false"
        };
        format!("{is_usable} AND {} {test}", self.id_range())
    }
}

/// The time when a committing transaction's records become visible, or NULL if `$2` is, for a prepared one. The clock
/// is read again because the statement may have waited for a lock on the table.
const VISIBLE_AT: &str =
    "CASE WHEN $2 IS NOT NULL THEN GREATEST($2, pg_catalog.clock_timestamp()) END";

/// Returns the statement that adds a transaction to `idempotency_late_transaction`. `$1` lists its ID and those of its
/// subtransactions, separated by commas. A row stores the lowest and, if it differs, the highest ID in one block of
/// 2^31, so that it never spans a wraparound. `$2` is when the records became visible. With `has_periods`, the row also
/// has the start time, capped at the earliest record timestamp (`$3`) in case the clock has stepped back.
pub fn insert(schema: &str, has_periods: bool) -> Statement {
    let schema = quoted(schema);
    let (start_column, start) = if has_periods {
        (", started_at", ", LEAST(pg_catalog.now(), $3)")
    } else {
        ("", "")
    };
    Statement {
        text: format!(
            "INSERT INTO {schema}.{LATE} (transaction_id, last_transaction_id, seen_at{start_column}) \
             SELECT pg_catalog.min(n.number)::pg_catalog.text::pg_catalog.xid, \
                    CASE WHEN pg_catalog.max(n.number) OPERATOR(pg_catalog.>) pg_catalog.min(n.number) \
                         THEN pg_catalog.max(n.number)::pg_catalog.text::pg_catalog.xid END, {VISIBLE_AT}{start} \
               FROM pg_catalog.unnest(pg_catalog.string_to_array($1, ',')::pg_catalog.int8[]) AS n (number) \
              GROUP BY n.number OPERATOR(pg_catalog.>>) 31"
        ),
        parameters: vec![Text, Timestamp, Timestamp],
    }
}
