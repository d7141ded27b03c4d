//! Reads Citus's metadata.

use crate::pg::errors::{self, ErrorReport};
use crate::pg::spi::Connection;
use crate::pg::{memory, roles, setting, syscache, values};
use crate::value::{Text, Value};
use core::cell::OnceCell;
use pgrx::pg_sys::{self, Datum, Oid};
use std::ffi::CString;

/// Whether Citus is installed in the current database. The other functions in this file require Citus.
#[inline]
pub fn is_installed() -> bool {
    thread_local! {
        /// Whether the Citus library is loaded. Cached, because it can only be loaded at server start.
        static IS_LOADED: OnceCell<bool> = const { OnceCell::new() };
    }
    IS_LOADED.with(|loaded| *loaded.get_or_init(|| setting::is_defined(c"citus.version")))
        // SAFETY: the name is NUL-terminated. `true` is `missing_ok`.
        && unsafe { pg_sys::get_extension_oid(c"citus".as_ptr(), true) } != Oid::INVALID
}

/// The ID of this node's group (a primary and its standbys). The coordinator's group ID is 0.
pub fn local_group() -> i64 {
    let mut group = select_bigints("SELECT groupid::int8 FROM pg_dist_local_group", &[]);
    group.pop().unwrap_or(0)
}

/// The tables of a schema whose rows are in shards: distributed, reference and Citus-managed local tables. Citus
/// invalidates a table's relcache entry when it starts or stops managing the table.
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

/// The IDs of the node groups that store a copy of the shard.
pub fn groups_of_shard(shard: i64) -> Vec<i64> {
    let query = format!("SELECT groupid::int8 FROM pg_dist_placement WHERE shardid = {shard}");
    select_bigints(&query, &[])
}

/// Whether `column` is the table's distribution column. The name is not escaped, so it must not contain a quote.
pub fn is_distributed_by(table: Oid, column: &str) -> bool {
    let query = format!(
        "SELECT 1::int8 FROM pg_dist_partition
          WHERE logicalrelid::oid = '{}' AND column_to_column_name(logicalrelid, partkey) = '{column}'",
        table.to_u32()
    );
    !select_bigints(&query, &[]).is_empty()
}

/// Whether another Citus node opened this session, for example to run a function call that it delegated to this node.
pub fn is_internal_session() -> bool {
    setting::value(c"application_name").is_some_and(|name| name.starts_with(b"citus_internal"))
}

/// Whether the current user has the LOGIN attribute, which Citus needs to connect to other nodes.
pub fn can_log_in() -> bool {
    let cache = pg_sys::SysCacheIdentifier::AUTHOID;
    let column = pg_sys::Anum_pg_authid_rolcanlogin;
    let to_bool = |datum: Datum| datum.value() as u8 != 0;
    syscache::attribute(cache, roles::current_user(), column, to_bool) == Some(true)
}

/// Returns the OID of the function with this signature, or `None` if it does not exist or the current user lacks
/// EXECUTE on it.
pub fn callable_function(schema: &str, signature: &str) -> Option<Oid> {
    let query = "SELECT f::oid::int8 FROM to_regprocedure(format('%I.%s', $1, $2)) AS f
                  WHERE has_function_privilege(f, 'EXECUTE')";
    memory::temporary(|memory| {
        let arguments = [schema, signature].map(|text| memory.text(text.as_bytes()));
        select_bigints(query, &arguments)
            .pop()
            .map(|oid| Oid::from(oid as u32))
    })
}

/// Returns the ID of another node on which an open transaction is writing the row of `table` with `key` (scope,
/// operation, request key), or `None` if there is none. Queries, as the current user, the nodes that store `shard`, or
/// any shard of `table` if `shard` is `None`. `schema` is the extension's. Raises 08006 if a node's query fails.
pub fn node_holding_key<'a>(
    table: Oid,
    shard: Option<i64>,
    schema: Text<'a>,
    key: [Text<'a>; 3],
) -> Option<i64> {
    // Asks the node whose ID replaces `{node}`. There, the SQL function `idempotency_look` reports the transaction that
    // is writing the key. Returns the node's ID if there is one, the negated ID if the node failed, and otherwise no
    // row. `idempotency_look` can call this function in turn, so the query does nothing in such a remote session.
    let template =
        "SELECT CASE WHEN r.success THEN n.nodeid ELSE -n.nodeid END::int8
           FROM pg_dist_node AS n,
                master_run_on_worker(ARRAY[n.nodename], ARRAY[n.nodeport],
                    ARRAY[format('SELECT holder FROM %I.idempotency_look(%L::pg_catalog.text, %L::pg_catalog.text, %L::pg_catalog.text)',
                                 $1, $2, $3, $4)], false) AS r
          WHERE NOT starts_with(current_setting('application_name'), 'citus_run_command')
            AND n.nodeid = {node} AND (r.result <> '' OR NOT r.success)";
    // The other primary nodes that store the shard. The shard ID 0 stands for all shards.
    let nodes = select_bigints(&format!(
        "SELECT DISTINCT nodeid::int8
           FROM pg_dist_shard JOIN pg_dist_placement USING (shardid) JOIN pg_dist_node USING (groupid)
          WHERE logicalrelid::oid = '{}' AND {} IN (0, shardid) AND noderole = 'primary' AND groupid <> {}",
        table.to_u32(), shard.unwrap_or(0), local_group()), &[]);
    nodes.into_iter().find_map(|node| {
        let query = template.replace("{node}", &node.to_string());
        match select_bigints(&query, &[schema, key[0], key[1], key[2]]).pop() {
            Some(id) if id < 0 => errors::raise(
                ErrorReport::new("08006", format!("could not ask Citus node {node} whether the key is held"))
                    .hint("Check that the owner of the extension's tables can connect to that node, or call explain_request() there."),
            ),
            holder => holder,
        }
    })
}

fn select_oids(query: &str) -> Vec<Oid> {
    let numbers = select_bigints(query, &[]).into_iter();
    numbers.map(|number| Oid::from(number as u32)).collect()
}

/// Runs a read-only query of one `bigint` column with the latest snapshot, and returns all values that are not NULL.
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
            true, // read_only, so that SPI uses the snapshot above
            0,    // no row limit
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
