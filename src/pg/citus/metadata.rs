//! Reads Citus's metadata.

use crate::pg::spi::Connection;
use crate::pg::{setting, values};
use crate::value::{Text, Value};
use core::cell::OnceCell;
use pgrx::pg_sys::{self, Datum, Oid};
use std::ffi::CString;

/// Whether Citus is installed in the current database. Call the other functions in this file only if it is.
#[inline]
pub fn is_installed() -> bool {
    thread_local! {
        /// Cached: Citus can only be loaded at server start.
        static IS_LOADED: OnceCell<bool> = const { OnceCell::new() };
    }
    IS_LOADED.with(|loaded| *loaded.get_or_init(|| setting::is_defined(c"citus.version")))
        // SAFETY: the name is NUL-terminated.
        && unsafe { pg_sys::get_extension_oid(c"citus".as_ptr(), true) } != Oid::INVALID
}

pub fn is_worker() -> bool {
    select_bigints("SELECT groupid::int8 FROM pg_dist_local_group", &[]) != [0]
}

/// The tables of a schema whose rows are in shards: distributed, reference and Citus-managed local tables. Citus
/// invalidates a table's relcache entry when this changes.
pub fn managed_tables(schema: Oid) -> Vec<Oid> {
    select_oids(&format!(
        "SELECT c.oid::int8 FROM pg_dist_partition AS p JOIN pg_class AS c ON c.oid = p.logicalrelid
          WHERE c.relnamespace = '{}'",
        schema.to_u32()
    ))
}

/// The shards of a table that this node stores.
pub fn local_shards(table: Oid) -> Vec<Oid> {
    select_oids(&format!(
        "SELECT to_regclass(format('%s_%s', logicalrelid, shardid))::oid::int8
           FROM pg_dist_shard JOIN pg_dist_placement USING (shardid) JOIN pg_dist_local_group USING (groupid)
          WHERE logicalrelid::oid = '{}'",
        table.to_u32()
    ))
}

/// The ID of the node on which an open transaction holds a key (scope, operation, request key). Queries every node as
/// the current user.
pub fn node_holding_key<'a>(schema: Text<'a>, key: [Text<'a>; 3]) -> Option<i64> {
    // The test of application_name prevents the queried nodes from recursively querying each other.
    let query = "SELECT nodeid::int8
                   FROM run_command_on_all_nodes(
                            format('SELECT holder FROM %I.idempotency_look(%L, %L, %L)', $1, $2, $3, $4))
                  WHERE NOT starts_with(current_setting('application_name'), 'citus_run_command')
                    AND success AND result <> ''";
    select_bigints(query, &[schema, key[0], key[1], key[2]]).pop()
}

fn select_oids(query: &str) -> Vec<Oid> {
    let numbers = select_bigints(query, &[]).into_iter();
    numbers.map(|number| Oid::from(number as u32)).collect()
}

/// Runs a query of one `bigint` column with the latest snapshot, and returns the values that are not NULL.
fn select_bigints(query: &str, arguments: &[Text<'_>]) -> Vec<i64> {
    let query = CString::new(query).unwrap_or_default();
    let mut datums: Vec<Datum> = arguments
        .iter()
        .filter_map(|&text| values::datum(Value::Text(text)))
        .collect();
    let mut types = vec![pg_sys::TEXTOID; datums.len()];
    let _connection = Connection::open();
    // SAFETY: SPI is connected, and each datum is a text that outlives the query. A SELECT leaves SPI_processed rows in
    // SPI_tuptable. After an error, the abort pops the snapshot.
    setting::with(&[(c"search_path", c"pg_catalog, pg_temp")], || unsafe {
        pg_sys::PushActiveSnapshot(pg_sys::GetLatestSnapshot());
        pg_sys::SPI_execute_with_args(
            query.as_ptr(),
            datums.len() as i32,
            types.as_mut_ptr(),
            datums.as_mut_ptr(),
            core::ptr::null(),
            true,
            0,
        );
        pg_sys::PopActiveSnapshot();
        let rows = &*pg_sys::SPI_tuptable;
        (0..pg_sys::SPI_processed as usize)
            .filter_map(|n| {
                let mut is_null = false;
                let datum = pg_sys::SPI_getbinval(*rows.vals.add(n), rows.tupdesc, 1, &mut is_null);
                (!is_null).then_some(datum.value() as i64)
            })
            .collect()
    })
}
