//! The statements on `idempotency_late_transaction`, and the parts of a purge that read it.
//!
//! A purge applies the rule of `idempotency_visible_at()`, but searches the table once per batch, because a GiST search
//! costs more than purging a record. The range expressions must match those of the indexes, or these are not used.
//!
//! A purge fixes the search path. [`insert`] can run with the caller's, so it qualifies every name.

use crate::pg::extension;
use crate::store::layout::LATE;
use crate::store::statements::{quoted, Statement};
use crate::value::ColumnType::{Text, Timestamp};
use pgrx::pg_sys::Oid;

/// The period of row `l`, which has no end until a prepared transaction is seen to be committed.
const PERIOD: &str = "tstzrange(LEAST(l.started_at, l.seen_at), l.seen_at)";
const FIRST_ID: &str = "l.transaction_id::text::int8";
const SEEN_AT: &str = "max(COALESCE(l.seen_at, 'infinity'))";

/// The optional columns that the installed extension version has.
#[derive(Clone, Copy)]
pub struct LateColumns {
    /// Ranges of transaction IDs, since 0.2.0.
    pub ranges: bool,
    /// The start of each transaction, since 0.5.0.
    pub periods: bool,
}

impl LateColumns {
    pub fn lookup(table: Oid) -> Self {
        LateColumns {
            ranges: extension::has_column(table, c"last_transaction_id"),
            periods: extension::has_column(table, c"started_at"),
        }
    }

    /// An expression for the earliest stored time that is retained, given the time `expired_before`. All later records
    /// were written during a late transaction whose retention has not passed. `schema` is quoted, as below.
    pub fn cutoff(self, schema: &str, expired_before: &str) -> String {
        if !self.periods {
            return expired_before.to_owned();
        }
        format!(
            "LEAST({expired_before}, (SELECT min(l.started_at) FROM {schema}.{LATE} AS l \
              WHERE l.started_at IS NOT NULL AND {PERIOD} @> {expired_before}))"
        )
    }

    /// Returns the CTEs that find the late transactions of the CTE `candidate`, and an expression for the commit of the
    /// latest one that may have written its row `c`. That is NULL or before `c.stored_at` if there is none.
    pub fn commits(self, schema: &str) -> (String, String) {
        let late = format!("{schema}.{LATE} AS l");
        let has_id = self.has_range("@> c.id");
        let has_any_id = self.has_range("&& (SELECT b.ids FROM bounds AS b)");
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
            ids = self.ids()
        );
        let mut commit = format!(
            "CASE WHEN (SELECT w.ids FROM writers AS w) @> c.id \
                  THEN (SELECT {SEEN_AT} FROM {late} \
                         WHERE l.transaction_id = c.writer OR {has_id}) END"
        );
        if self.periods {
            // Of the periods that start before a record, the last to end contains it, unless that end precedes it.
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

    /// An expression for the range of IDs in row `l`.
    fn ids(self) -> String {
        let last = if self.ranges {
            "l.last_transaction_id::text::int8"
        } else {
            FIRST_ID
        };
        format!("int8range({FIRST_ID}, {last}, '[]')")
    }

    /// The condition that row `l` has a range of IDs that counts, and that passes `test`.
    fn has_range(self, test: &str) -> String {
        let counts = match (self.ranges, self.periods) {
            (_, true) => "l.last_transaction_id IS NOT NULL AND l.ignores_range IS NOT TRUE",
            (true, _) => "l.last_transaction_id IS NOT NULL",
            _ => "false",
        };
        format!("{counts} AND {} {test}", self.ids())
    }
}

/// The time when a committing transaction's records become visible, or NULL if `$2` is, for a prepared one. The clock
/// is read again because the statement may have waited for a lock on the table.
const VISIBLE_AT: &str =
    "CASE WHEN $2 IS NOT NULL THEN GREATEST($2, pg_catalog.clock_timestamp()) END";

/// The statement that adds a transaction to `idempotency_late_transaction`: the range of its transaction and
/// subtransaction IDs, and the time when its records became visible. The range is split into separate rows at multiples
/// of 2^31, so that no row spans a transaction ID wraparound. With `periods`, the start is at the latest `$3`, the
/// earliest timestamp of a record, because the clock may have stepped back.
pub fn insert(schema: &str, periods: bool) -> Statement {
    let schema = quoted(schema);
    let (start_column, start) = if periods {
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
