//! Looks up the extension's schema and tables, and caches them until an invalidation arrives.
//!
//! The schema is taken from the called function, because the extension may have been dropped and created in another
//! schema since the session's last call.

use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::pg::spi::NamedTable;
use crate::pg::{citus, extension, roles};
use crate::store::added_columns;
use crate::store::layout::{self, ACCOUNT, CONTRACT, GRANT, HISTORY, LATE, POSITIONS, SECRET};
use core::cell::RefCell;
use pgrx::pg_sys::Oid;
use std::rc::Rc;

#[derive(Clone, Copy, Debug)]
enum ExtensionTable {
    Grants,
    Contracts,
    Account,
    Records(RecordTable),
    History,
    Secret,
    Positions,
    Late,
}

const TABLES: [ExtensionTable; 11] = [
    ExtensionTable::Grants,
    ExtensionTable::Contracts,
    ExtensionTable::Account,
    ExtensionTable::Records(RecordTable::Debits),
    ExtensionTable::Records(RecordTable::Credits),
    ExtensionTable::Records(RecordTable::Messages),
    ExtensionTable::Records(RecordTable::Requests),
    ExtensionTable::History,
    ExtensionTable::Secret,
    ExtensionTable::Positions,
    ExtensionTable::Late,
];

impl ExtensionTable {
    fn from_name(name: &str) -> Option<Self> {
        TABLES.into_iter().find(|table| table.name() == name)
    }

    /// The table's position in [`TABLES`].
    fn index(self) -> usize {
        match self {
            ExtensionTable::Grants => 0,
            ExtensionTable::Contracts => 1,
            ExtensionTable::Account => 2,
            ExtensionTable::Records(RecordTable::Debits) => 3,
            ExtensionTable::Records(RecordTable::Credits) => 4,
            ExtensionTable::Records(RecordTable::Messages) => 5,
            ExtensionTable::Records(RecordTable::Requests) => 6,
            ExtensionTable::History => 7,
            ExtensionTable::Secret => 8,
            ExtensionTable::Positions => 9,
            ExtensionTable::Late => 10,
        }
    }

    fn name(self) -> &'static str {
        match self {
            ExtensionTable::Grants => GRANT,
            ExtensionTable::Contracts => CONTRACT,
            ExtensionTable::Account => ACCOUNT,
            ExtensionTable::Records(table) => layout::lookup(table).name,
            ExtensionTable::History => HISTORY.name,
            ExtensionTable::Secret => SECRET,
            ExtensionTable::Positions => POSITIONS.name,
            ExtensionTable::Late => LATE,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableRef {
    pub name: &'static str,
    pub oid: Oid,
    pub owner: Oid,
}

#[derive(Clone, Copy, Debug)]
enum TableLookup {
    Table(TableRef),
    /// A relation of another kind, such as a view.
    OtherKind(&'static str),
    Missing,
}

/// The extension's schema and tables in the current database, as found in the catalog.
#[derive(Debug)]
pub struct Installation {
    namespace: Oid,
    extension: Oid,
    epoch: u64,
    pub schema: String,
    tables: [TableLookup; TABLES.len()],
    /// The tables whose rows Citus stores in shards.
    distributed: Vec<Oid>,
    /// Whether this is a Citus worker and at least one table is distributed.
    is_cluster_worker: bool,
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<Installation>>> = const { RefCell::new(None) };
}

impl Installation {
    /// Returns the installation that `function` belongs to, from the cache if that is still valid. Fails with 55000
    /// if its version is too old for this library.
    pub fn lookup(function: Oid) -> Result<Rc<Installation>> {
        let namespace = extension::schema_of_function(function);
        let cached = CURRENT.with_borrow(Option::clone);
        if let Some(current) = cached
            && current.namespace == namespace
            && current.is_current()
        {
            return Ok(current);
        }
        let extension = extension::extension_of_function(function);
        let installation = Rc::new(Installation::from_catalog(extension, namespace)?);
        if let Some(version) = extension::version(extension).filter(|version| is_too_old(version)) {
            // The release's own install script may continue, so that the result can be updated.
            return if extension::is_running_script(extension) {
                Ok(installation)
            } else {
                Err(Error::old_schema(version))
            };
        }
        // Do not cache the result if a table is missing: ALTER EXTENSION ADD can supply the table without sending a
        // cache invalidation.
        let is_table = |table: &TableLookup| matches!(table, TableLookup::Table(_));
        if installation.tables.iter().all(is_table) {
            CURRENT.replace(Some(Rc::clone(&installation)));
        }
        added_columns::warn(|name| installation.usable_table(name));
        Ok(installation)
    }

    /// The session's last cached installation, looked up again if stale. `None` if there is none or its schema is gone.
    pub fn last_used() -> Option<Rc<Installation>> {
        let last = CURRENT.with_borrow(Option::clone)?;
        if last.is_current() {
            return Some(last);
        }
        Installation::from_catalog(last.extension, last.namespace)
            .ok()
            .map(Rc::new)
    }

    /// Finds the extension's tables in the catalog, and watches them for invalidations. If the schema has been dropped,
    /// reports `account` as missing, with an empty schema name.
    fn from_catalog(extension: Oid, namespace: Oid) -> Result<Installation> {
        // Read the invalidation counter first, so that an invalidation during the lookup marks the result as stale.
        let epoch = extension::epoch();
        let schema = extension::schema_name(namespace)
            .ok_or_else(|| Error::no_table(ACCOUNT, "").in_table("", ACCOUNT))?;
        // The OIDs are not known yet, so watch every relation during the lookup. The invalid OID stands for all.
        extension::watch_tables(vec![Oid::INVALID]);
        let tables = TABLES.map(|member| lookup_member(member, namespace, extension));
        let oids = tables.iter().map(|found| match found {
            TableLookup::Table(relation) => relation.oid,
            TableLookup::OtherKind(_) | TableLookup::Missing => Oid::INVALID,
        });
        extension::watch_tables(oids.collect());
        let mut distributed = Vec::new();
        if citus::is_installed() {
            distributed = citus::managed_tables(namespace);
            distributed.retain(|&table| extension::extension_of_table(table) == extension);
        }
        Ok(Installation {
            // Group 0 is the coordinator.
            is_cluster_worker: !distributed.is_empty() && citus::local_group() != 0,
            distributed,
            namespace,
            extension,
            epoch,
            schema,
            tables,
        })
    }

    /// Returns the table's qualified name, OID and owner. Before running a statement, `pg::spi` verifies that the name
    /// still refers to that OID and owner.
    pub fn named_table(&self, table: TableRef) -> NamedTable<'_> {
        NamedTable {
            schema: &self.schema,
            name: table.name,
            oid: table.oid,
            owner: table.owner,
        }
    }

    /// The value of the invalidation counter when the installation was looked up. The counter changes whenever one of
    /// the tables, or a grant, may have changed.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether no cache invalidation for the extension's tables or grants has arrived since this lookup.
    pub fn is_current(&self) -> bool {
        self.epoch == extension::epoch()
    }

    /// Whether the table's qualified name still resolves to the same OID and owner.
    pub fn still_resolves(&self, table: TableRef) -> bool {
        let member = ExtensionTable::from_name(table.name);
        let found = member.map(|member| lookup_member(member, self.namespace, self.extension));
        matches!(found, Some(TableLookup::Table(found)) if found == table)
            && extension::schema_name(self.namespace).as_deref() == Some(&*self.schema)
    }

    /// Raises 42501 unless the current user has USAGE on the schema.
    pub fn require_usage(&self) {
        roles::require_schema_usage(self.namespace);
    }

    pub fn grants(&self) -> Result<TableRef> {
        self.table(ExtensionTable::Grants)
    }

    pub fn account(&self) -> Result<TableRef> {
        self.table(ExtensionTable::Account)
    }

    pub fn contracts(&self) -> Result<TableRef> {
        self.table(ExtensionTable::Contracts)
    }

    pub fn history(&self) -> Result<TableRef> {
        self.cluster_wide_table(ExtensionTable::History)
    }

    /// The table of the HMAC secret, from which the idempotency keys for external providers are derived.
    pub fn secret_table(&self) -> Result<TableRef> {
        self.cluster_wide_table(ExtensionTable::Secret)
    }

    pub fn positions(&self) -> Result<TableRef> {
        self.cluster_wide_table(ExtensionTable::Positions)
    }

    pub fn late_transactions(&self) -> Result<TableRef> {
        self.table(ExtensionTable::Late)
    }

    /// Returns a record table. On a Citus worker, fails unless the table is distributed. Debits and credits also need a
    /// distributed `account` there, or they would change a balance that only this node sees.
    pub fn record_table(&self, table: RecordTable) -> Result<TableRef> {
        if self.is_cluster_worker && matches!(table, RecordTable::Debits | RecordTable::Credits) {
            self.cluster_wide_table(ExtensionTable::Account)?;
        }
        self.cluster_wide_table(ExtensionTable::Records(table))
    }

    /// Returns the OID of the named table, unless it is missing or a call on this Citus node must not use it.
    fn usable_table(&self, name: &str) -> Option<Oid> {
        let found = match ExtensionTable::from_name(name)? {
            ExtensionTable::Account => self.account(),
            ExtensionTable::Records(table) => self.record_table(table),
            other => self.cluster_wide_table(other),
        };
        Some(found.ok()?.oid)
    }

    /// Whether Citus stores the table's rows in shards, so that the local relation is empty.
    pub fn is_distributed(&self, table: TableRef) -> bool {
        self.distributed.contains(&table.oid)
    }

    pub fn has_distributed_tables(&self) -> bool {
        !self.distributed.is_empty()
    }

    pub fn distributed_tables(&self) -> impl Iterator<Item = TableRef> + '_ {
        let tables = TABLES
            .into_iter()
            .filter_map(|member| self.table(member).ok());
        tables.filter(|&table| self.is_distributed(table))
    }

    pub fn is_cluster_worker(&self) -> bool {
        self.is_cluster_worker
    }

    /// Fails on a Citus worker unless the record tables, the attempt history and `accepted_position` are all
    /// distributed. A retry on another node would otherwise miss the record, and run its effect again.
    pub fn require_distributed_records(&self) -> Result<()> {
        use ExtensionTable::{History, Positions, Records};
        if self.is_cluster_worker {
            for member in TABLES {
                if matches!(member, Records(_) | History | Positions) {
                    self.cluster_wide_table(member)?;
                }
            }
        }
        Ok(())
    }

    /// Returns a table that must have the same rows on all Citus nodes. Fails on a worker where it is not distributed:
    /// a retry that reaches another node would not find the record, and would run its effect again.
    fn cluster_wide_table(&self, member: ExtensionTable) -> Result<TableRef> {
        let table = self.table(member)?;
        if self.is_cluster_worker && !self.is_distributed(table) {
            return Err(Error::not_distributed(table.name));
        }
        Ok(table)
    }

    /// Fails if the table is missing, or is another kind of relation.
    fn table(&self, member: ExtensionTable) -> Result<TableRef> {
        let (table, schema) = (member.name(), &self.schema);
        let error = match self.tables[member.index()] {
            TableLookup::Table(relation) => return Ok(relation),
            TableLookup::OtherKind(kind) => Error::not_a_table(table, schema, kind),
            TableLookup::Missing => Error::no_table(table, schema),
        };
        Err(error.in_table(schema, table))
    }
}

/// Whether `version` is a release before 0.9.0, whose schema lacks objects that this library uses.
fn is_too_old(version: &str) -> bool {
    matches!(version.as_bytes(), [b'0', b'.', b'0'..=b'8', b'.', ..])
}

/// Looks up a table by name, and reports it as missing unless it is a member of the extension. The schema is that of
/// the called function, which may have been moved to a schema with an unrelated table of the same name.
fn lookup_member(member: ExtensionTable, namespace: Oid, extension: Oid) -> TableLookup {
    let is_member =
        |oid| extension != Oid::INVALID && extension::extension_of_table(oid) == extension;
    let relation = extension::lookup_relation(member.name(), namespace);
    match relation.filter(|found| is_member(found.oid)) {
        Some(found) => match found.other_kind {
            None => TableLookup::Table(TableRef {
                name: member.name(),
                oid: found.oid,
                owner: found.owner,
            }),
            Some(kind) => TableLookup::OtherKind(kind),
        },
        None => TableLookup::Missing,
    }
}
