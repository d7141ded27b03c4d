//! The statements of a purge. `idempotency_fate()` decides whether a record is kept, deleted or turned into a
//! tombstone.

use crate::store::layout::{CONTRACT, HISTORY, LATE, PROGRESS};
use crate::store::statements::late::LateColumns;
use crate::store::statements::{quoted, Statement};
use crate::value::ColumnType::{self, Bigint, Int, Text, Timestamp};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OnPurge {
    BeginRound,
    /// Locks the `idempotency_purge_state` row of the next table to purge. The result has the columns of [`CLAIMED`].
    Claim,
    /// Lists the tables that this round has not finished. It runs after `Claim` has found no table to lock, so
    /// concurrent purges are working on all of them.
    Busy,
    Advance,
    // The remaining variants require the SQL objects of 0.3.0.
    ExpireSummaries,
    /// Uses the purge summaries to find the next block range to read, and counts the blocks before it as skipped.
    SkipBlocks,
    SummarizeBlocks,
    ResetSummaries,
    IsSharded,
    BeginShardRound,
    PurgeShards,
    /// Purges unfinished attempts that are older than their retention, for operations that are not reconciled. Requires
    /// the SQL objects of 0.7.0.
    PurgeUnfinished,
}

/// The result types of [`OnPurge::Claim`]: the OIDs of the table and of `idempotency_purge_state`, the fields of
/// [`Purged`], and the table's progress. The start time is NULL in a new round.
pub const CLAIMED: [ColumnType; 15] = [
    Bigint, Bigint, Text, Text, Text, Text, Text, Text, Text, Bigint, Int, Bigint, Bigint, Bigint,
    Timestamp,
];

/// A record table or partition to purge, with the SQL fragments that `idempotency_record_tables()` returns for it.
#[derive(Debug, Default)]
pub struct Purged {
    pub schema: String,
    pub name: String,
    pub built_in: Option<String>,
    pub is_of_operation: String,
    pub state: String,
    pub completed_at: String,
    pub mark_gone: String,
}

pub fn of(action: OnPurge, schema: &str) -> Statement {
    let is_left = "(p.round OPERATOR(pg_catalog.<) $1 \
                    OR p.round OPERATOR(pg_catalog.=) $1 AND p.finished_at IS NULL)";
    let relation = "$1::pg_catalog.regclass";
    match action {
        OnPurge::BeginRound => Statement {
            text: format!("SELECT {schema}.idempotency_begin_round()"),
            parameters: vec![],
        },
        // Prefers a table that this round has already started, and then the table whose last round is oldest.
        OnPurge::Claim => Statement {
            text: format!(
                "SELECT p.relation::pg_catalog.oid::pg_catalog.int8, p.tableoid::pg_catalog.int8, \
                 n.nspname::pg_catalog.text, \
                 c.relname::pg_catalog.text, t.built_in, t.is_of_operation, t.state, t.completed_at, \
                 t.mark_gone, p.next_block, CASE WHEN b.is_new THEN 0 ELSE p.next_item END, \
                 CASE WHEN b.is_new THEN pg_catalog.pg_relation_size(p.relation) OPERATOR(pg_catalog./) \
                 pg_catalog.current_setting('block_size')::pg_catalog.int8 ELSE p.blocks_total END, \
                 CASE WHEN b.is_new THEN 0 ELSE p.blocks_read END, \
                 CASE WHEN b.is_new THEN 0 ELSE p.records_purged END, \
                 CASE WHEN b.is_new THEN NULL ELSE p.started_at END \
                 FROM {schema}.{PROGRESS} AS p \
                 CROSS JOIN LATERAL (SELECT p.round OPERATOR(pg_catalog.<) $1) AS b (is_new) \
                 JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) p.relation \
                 JOIN pg_catalog.pg_namespace AS n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace \
                 JOIN pg_catalog.pg_class AS o ON o.oid OPERATOR(pg_catalog.=) \
                 COALESCE(pg_catalog.pg_partition_root(p.relation), p.relation) \
                 JOIN {schema}.idempotency_record_tables() AS t \
                 ON t.table_name OPERATOR(pg_catalog.=) o.relname \
                 WHERE {is_left} ORDER BY b.is_new, p.round, p.relation::pg_catalog.oid \
                 LIMIT 1 FOR UPDATE OF p SKIP LOCKED"
            ),
            parameters: vec![Bigint],
        },
        OnPurge::Busy => Statement {
            text: format!(
                "SELECT pg_catalog.string_agg(p.relation::pg_catalog.text, ', ' \
                 ORDER BY p.relation::pg_catalog.oid) FROM {schema}.{PROGRESS} AS p WHERE {is_left}"
            ),
            parameters: vec![Bigint],
        },
        OnPurge::Advance => Statement {
            text: format!(
                "UPDATE {schema}.{PROGRESS} SET round = $2, next_block = $3, next_item = $4, \
                 blocks_total = $5, blocks_read = $6, records_purged = $7, started_at = $8, \
                 finished_at = CASE WHEN $6 OPERATOR(pg_catalog.>=) $5 \
                 THEN pg_catalog.clock_timestamp() END \
                 WHERE relation OPERATOR(pg_catalog.=) $1::pg_catalog.oid"
            ),
            parameters: vec![Bigint, Bigint, Bigint, Int, Bigint, Bigint, Bigint, Timestamp],
        },
        OnPurge::ExpireSummaries => Statement {
            text: format!(
                "WITH reset AS (UPDATE {schema}.{PROGRESS} SET blocks_skipped = 0 \
                 WHERE relation OPERATOR(pg_catalog.=) {relation} AND blocks_skipped OPERATOR(pg_catalog.>) 0) \
                 SELECT FROM {schema}.idempotency_expire_summaries({relation})"
            ),
            parameters: vec![Bigint],
        },
        OnPurge::SkipBlocks => Statement {
            text: format!(
                "UPDATE {schema}.{PROGRESS} \
                 SET blocks_skipped = blocks_skipped OPERATOR(pg_catalog.+) n.start_block OPERATOR(pg_catalog.-) $2 \
                 FROM {schema}.idempotency_next_blocks({relation}, $2, $3) AS n \
                 WHERE relation OPERATOR(pg_catalog.=) {relation} RETURNING n.start_block, n.end_block"
            ),
            parameters: vec![Bigint; 3],
        },
        OnPurge::SummarizeBlocks => Statement {
            text: format!("SELECT FROM {schema}.idempotency_summarize_blocks({relation}, $2, $3)"),
            parameters: vec![Bigint; 3],
        },
        OnPurge::ResetSummaries => Statement {
            text: format!(
                "SELECT FROM {schema}.idempotency_record_tables() AS t, \
                 {schema}.idempotency_reset_summaries(t.table_name)"
            ),
            parameters: vec![],
        },
        OnPurge::IsSharded => Statement {
            text: format!("SELECT pg_catalog.count(*) WHERE {schema}.idempotency_is_distributed({relation})"),
            parameters: vec![Bigint],
        },
        OnPurge::BeginShardRound => Statement {
            text: format!("SELECT {schema}.idempotency_begin_shard_round({relation})"),
            parameters: vec![Bigint],
        },
        OnPurge::PurgeShards => Statement {
            text: format!(
                "SELECT purged, unavailable FROM {schema}.idempotency_purge_shards({relation}, $2, $3, $4, $5)"
            ),
            parameters: vec![Bigint, Bigint, Bigint, Int, Int],
        },
        OnPurge::PurgeUnfinished => Statement {
            text: format!(
                "SELECT u.purged FROM {schema}.idempotency_purge_unfinished({relation}, $2) AS u, \
                 {schema}.idempotency_drop_summaries({relation}, u.tombstones)"
            ),
            parameters: vec![Bigint, Int],
        },
    }
}

/// The optional features that the server and the installed extension version provide.
#[derive(Clone, Copy)]
pub struct Features {
    pub commit_timestamps: bool,
    pub late: LateColumns,
    pub summaries: bool,
}

/// The SQL condition that all durations of contract `c` are positive. It repeats `idempotency_are_positive()`, which is
/// missing before version 0.4.0.
const ARE_POSITIVE: &str = "LEAST(pg_catalog.date_part('epoch', c.retention), \
    pg_catalog.date_part('epoch', c.tombstone_retention), pg_catalog.date_part('epoch', c.retry_window), \
    pg_catalog.date_part('epoch', c.lease)) OPERATOR(pg_catalog.>) 0";

/// The least number of candidates that a batch lists, so that a small batch passes quickly over records that are
/// retained by their transaction ID.
const MIN_CANDIDATES: i32 = 100;

/// The statement that purges up to `$3` due records with a ctid from `$1` up to, but not including, `$2`. A record is
/// due when its retention, or its tombstone's retention, has expired. The statement returns the number of records
/// purged, the block and item of the last record examined if it stopped before `$2`, and the number of operations that
/// have a retention period.
///
/// The contracts are locked until the batch commits, so that a retention cannot be extended meanwhile. An operation
/// whose contract is being changed is skipped. Due records are found, locked without waiting, and purged if they are
/// unchanged. The scan must follow ctid order and stop at the limit, so `OFFSET 0` keeps the planner from using an
/// index that a DBA has added.
///
/// The scan lists candidates, whose late transactions are then looked up together. Their commit time is stored in the
/// tombstone, so that it need not be looked up again.
pub fn step(table: &Purged, schema: &str, features: Features) -> Statement {
    let schema = quoted(schema);
    let relation = relation(table);
    let Purged {
        built_in,
        is_of_operation,
        state,
        completed_at,
        mark_gone,
        ..
    } = table;
    let operations = match built_in {
        Some(name) => format!("c.operation OPERATOR(pg_catalog.=) '{name}'"),
        None => format!(
            "c.operation OPERATOR(pg_catalog.<>) ALL (SELECT {schema}.idempotency_built_in_operations())"
        ),
    };
    // `idempotency_record` holds records of many operations, each with its own retention. The CTE `lookup` has their
    // times in the arrays `cutoff`, `expired_before` and `forgotten_before`. Its jsonb object `positions` maps an
    // operation to its array index, because PostgreSQL finds a jsonb key by binary search. The arrays store NULL as
    // 'infinity', because subscripting takes constant time only in an array without NULLs.
    let terms_of_record = match built_in {
        Some(_) => "terms",
        None => {
            "(SELECT r.operation, (SELECT l.expired_before FROM lookup AS l)[p.position] AS expired_before, \
                     (SELECT l.cutoff FROM lookup AS l)[p.position] AS cutoff, \
                     NULLIF((SELECT l.forgotten_before FROM lookup AS l)[p.position], 'infinity') AS forgotten_before \
                FROM (SELECT ((SELECT l.positions FROM lookup AS l) \
                              OPERATOR(pg_catalog.->>) r.operation)::pg_catalog.int4 OFFSET 0) AS p (position))"
        }
    };
    let committed_at = if features.commit_timestamps {
        "pg_catalog.pg_xact_commit_timestamp(r.xmin)"
    } else {
        "NULL::pg_catalog.timestamptz"
    };
    let cutoff = features.late.cutoff(&schema, "c.expired_before");
    let (late_transactions, late_commit) = features.late.commits(&schema);
    let max_candidates = format!("GREATEST($3, {MIN_CANDIDATES})");
    let fate = format!(
        "{schema}.idempotency_fate(c.state, c.completed_at, c.expired_before, c.forgotten_before)"
    );
    // A tombstone keeps its record's old timestamp, but the update can write it to any block. Drop the purge summary
    // that covers the new block, or a later round could skip the block although the tombstone is due.
    let drop_summaries = if features.summaries {
        format!(
            ", {schema}.idempotency_drop_summaries((SELECT m.tableoid FROM marked AS m LIMIT 1), \
             ARRAY(SELECT m.ctid FROM marked AS m))"
        )
    } else {
        String::new()
    };
    // The history of an attempt is deleted with its record.
    let history = match built_in {
        Some(_) => String::new(),
        None => format!(
            ", history AS (DELETE FROM {schema}.{} AS h USING ONLY {relation} AS r \
             WHERE r.ctid OPERATOR(pg_catalog.=) ANY (ARRAY(SELECT l.tid FROM unchanged AS l)) \
             AND h.scope OPERATOR(pg_catalog.=) r.scope \
             AND h.operation OPERATOR(pg_catalog.=) r.operation \
             AND h.request_key OPERATOR(pg_catalog.=) r.request_key)",
            HISTORY.name
        ),
    };
    let has_verdict = has_verdict_abandoned(table, &schema);
    let text = format!(
        "WITH contracts AS MATERIALIZED (\
           SELECT c.operation, {schema}.idempotency_before(c.retention, '0'::pg_catalog.interval) AS expired_before, \
                  {schema}.idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before \
             FROM {schema}.{CONTRACT} AS c WHERE c.retention IS NOT NULL AND {operations} AND {ARE_POSITIVE} \
              FOR SHARE SKIP LOCKED\
         ), terms AS MATERIALIZED (\
           SELECT c.*, {cutoff} AS cutoff FROM contracts AS c\
         ), lookup AS MATERIALIZED (\
           SELECT pg_catalog.jsonb_object(pg_catalog.array_agg(t.operation), \
                                          pg_catalog.array_agg(t.position::pg_catalog.text)) AS positions, \
                  pg_catalog.array_agg(t.expired_before) AS expired_before, pg_catalog.array_agg(t.cutoff) AS cutoff, \
                  pg_catalog.array_agg(COALESCE(t.forgotten_before, 'infinity')) AS forgotten_before \
             FROM (SELECT t.*, pg_catalog.row_number() OVER () AS position FROM terms AS t) AS t\
         ), candidate AS MATERIALIZED (\
           SELECT c.*, CASE WHEN c.stored_at IS NOT NULL AND EXISTS (SELECT FROM {schema}.{LATE}) \
                            THEN c.writer::pg_catalog.text::pg_catalog.int8 END AS id \
             FROM (SELECT r.ctid AS tid, r.xmin AS writer, s.state, t.cutoff, t.expired_before, t.forgotten_before, \
                          CASE WHEN s.state OPERATOR(pg_catalog.<>) 'gone' THEN r.{completed_at} END AS stored_at, \
                          GREATEST(r.{completed_at}, CASE WHEN s.state OPERATOR(pg_catalog.<>) 'gone' \
                                                          THEN {committed_at} END) AS completed_at \
                     FROM (SELECT r.*, r.ctid, r.xmin FROM ONLY {relation} AS r \
                            WHERE r.ctid OPERATOR(pg_catalog.>=) $1::pg_catalog.tid \
                              AND r.ctid OPERATOR(pg_catalog.<) $2::pg_catalog.tid \
                              AND {schema}.idempotency_offer_processor() \
                           OFFSET 0) AS r \
                    CROSS JOIN LATERAL (\
                          SELECT t.* FROM {terms_of_record} AS t \
                           WHERE {is_of_operation} AND r.{completed_at} OPERATOR(pg_catalog.<) t.expired_before \
                          OFFSET 0) AS t \
                    CROSS JOIN LATERAL (SELECT {state}) AS s (state) \
                    WHERE EXISTS (SELECT FROM terms) OFFSET 0) AS c \
            WHERE (c.stored_at OPERATOR(pg_catalog.>=) c.cutoff) IS NOT TRUE AND {fate} IS NOT NULL \
            LIMIT {max_candidates}\
         ), {late_transactions}, due AS MATERIALIZED (\
           SELECT c.tid, c.completed_at, c.forgotten_before, {fate} AS fate \
             FROM (SELECT c.tid, c.state, c.expired_before, c.forgotten_before, \
                          GREATEST(c.completed_at, CASE WHEN c.id IS NOT NULL THEN {late_commit} END) AS completed_at \
                     FROM candidate AS c OFFSET 0) AS c \
            WHERE {fate} IS NOT NULL LIMIT $3\
         ), locked AS MATERIALIZED (\
           SELECT d.tid, d.completed_at, r.ctid AS locked_tid, \
                  CASE WHEN d.fate OPERATOR(pg_catalog.=) 'gone' AND d.forgotten_before IS NULL AND {has_verdict} \
                       THEN 'deleted' ELSE d.fate END AS fate \
             FROM due AS d \
             JOIN ONLY {relation} AS r ON r.ctid OPERATOR(pg_catalog.=) d.tid \
            WHERE {schema}.idempotency_offer_processor() FOR UPDATE OF r SKIP LOCKED\
         ), unchanged AS MATERIALIZED (\
           SELECT l.* FROM locked AS l WHERE l.tid OPERATOR(pg_catalog.=) l.locked_tid\
         ), deleted AS (\
           DELETE FROM ONLY {relation} AS r WHERE r.ctid OPERATOR(pg_catalog.=) ANY (ARRAY(\
                  SELECT u.tid FROM unchanged AS u WHERE u.fate OPERATOR(pg_catalog.=) 'deleted')) \
           RETURNING {schema}.idempotency_offer_processor()\
         ), marked AS (\
           UPDATE ONLY {relation} AS r SET {mark_gone}, {completed_at} = u.completed_at FROM unchanged AS u \
            WHERE u.fate OPERATOR(pg_catalog.=) 'gone' AND r.ctid OPERATOR(pg_catalog.=) u.tid \
           RETURNING r.tableoid, r.ctid, {schema}.idempotency_offer_processor()\
         ){history} \
         SELECT (SELECT pg_catalog.count(*) FROM deleted) OPERATOR(pg_catalog.+) \
                (SELECT pg_catalog.count(*) FROM marked), d.parts[1], d.parts[2], \
                (SELECT pg_catalog.count(*) FROM terms) \
           FROM pg_catalog.btrim(COALESCE(\
                  (SELECT pg_catalog.max(d.tid) FROM due AS d HAVING pg_catalog.count(*) OPERATOR(pg_catalog.=) $3), \
                  (SELECT pg_catalog.max(c.tid) FROM candidate AS c \
                   HAVING pg_catalog.count(*) OPERATOR(pg_catalog.=) {max_candidates}))::pg_catalog.text, '()') \
                AS last, CAST(pg_catalog.string_to_array(last, ',') AS pg_catalog.int8[]) AS d (parts){drop_summaries}"
    );
    Statement {
        text,
        parameters: vec![Text, Text, Int],
    }
}

/// The SQL condition that record `r` ended with the verdict `abandoned`, and not by `abandon_request`. Such a record
/// needs no permanent tombstone. This is an aggregate, because the planner may hash the whole history for an `EXISTS`.
fn has_verdict_abandoned(table: &Purged, schema: &str) -> String {
    match table.built_in {
        Some(_) => "false".into(),
        None => format!(
            "(SELECT pg_catalog.bool_or(h.note IS NOT NULL) FROM {schema}.{} AS h \
               WHERE h.scope OPERATOR(pg_catalog.=) r.scope AND h.operation OPERATOR(pg_catalog.=) r.operation \
                 AND h.request_key OPERATOR(pg_catalog.=) r.request_key \
                 AND h.attempt OPERATOR(pg_catalog.=) r.attempt AND h.event OPERATOR(pg_catalog.=) 'abandoned')",
            HISTORY.name
        ),
    }
}

/// A query that returns one row if the table is not empty. It detects rows in a table that has no blocks on this
/// server, and that a purge therefore cannot scan.
pub fn rows(table: &Purged) -> Statement {
    Statement {
        text: format!("SELECT 1 FROM {} LIMIT 1", relation(table)),
        parameters: vec![],
    }
}

fn relation(table: &Purged) -> String {
    format!("{}.{}", quoted(&table.schema), quoted(&table.name))
}
