//! Tests that run inside a server, each in one transaction that is rolled back. Tests that need several sessions or a
//! commit are in `tests/`.

/// The setup hooks that pgrx-tests requires.
#[cfg(test)]
pub mod pg_test {
    pub fn setup(_options: Vec<&str>) {}

    pub fn postgresql_conf_options() -> Vec<&'static str> {
        vec!["fsync = off"]
    }
}

#[pgrx::pg_schema]
mod tests {
    use pgrx::prelude::*;

    fn query_text(sql: &str) -> Option<String> {
        Spi::get_one::<String>(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    fn create_account() {
        Spi::run("INSERT INTO account VALUES (1, 1000)").unwrap_or_else(|error| panic!("{error}"));
    }

    #[pg_test]
    fn a_debit_is_replayed_with_the_first_response() {
        create_account();
        let debit =
            |key, amount| query_text(&format!("SELECT debit_once(1, '{key}', {amount})::text"));
        let first = Some("{\"balance\": 900}".to_owned());
        assert_eq!(debit("a", 100), first);
        assert_eq!(debit("b", 50), Some("{\"balance\": 850}".to_owned()));
        assert_eq!(debit("a", 100), first);
        assert_eq!(balance().as_deref(), Some("850"));
    }

    /// Runs a statement that must fail, as an application would inside a savepoint. Returns its SQLSTATE and message.
    fn error_of(statement: &str) -> Option<String> {
        Spi::run(
            "CREATE OR REPLACE FUNCTION pg_temp.error_of(statement text) RETURNS text LANGUAGE plpgsql AS $$ \
             BEGIN EXECUTE statement; RETURN NULL; \
             EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE || ' ' || SQLERRM; END $$",
        )
        .unwrap_or_else(|error| panic!("{error}"));
        query_text(&format!("SELECT pg_temp.error_of($sql${statement}$sql$)"))
    }

    fn balance() -> Option<String> {
        query_text("SELECT balance::text FROM account")
    }

    #[pg_test]
    fn a_key_cannot_be_reused_with_another_request() {
        create_account();
        query_text("SELECT debit_once(1, 'a', 100)::text");
        assert_eq!(
            error_of("SELECT debit_once(1, 'a', 101)").as_deref(),
            Some("22023 idempotency key reused with different request")
        );
        assert_eq!(balance().as_deref(), Some("900"));
    }

    #[pg_test]
    fn an_insufficient_balance_leaves_the_key_free() {
        create_account();
        let debit = "SELECT debit_once(1, 'a', 1500)::text";
        assert_eq!(
            error_of(debit).as_deref(),
            Some("P0001 insufficient balance")
        );
        assert_eq!(balance().as_deref(), Some("1000"));
        query_text("UPDATE account SET balance = 2000 RETURNING ''");
        assert_eq!(query_text(debit).as_deref(), Some("{\"balance\": 500}"));
    }

    #[pg_test]
    fn a_credit_is_applied_once() {
        create_account();
        let consume = || {
            Spi::get_one::<i64>(
                "SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)",
            )
        };
        assert_eq!(consume(), Ok(Some(1050)));
        assert_eq!(consume(), Ok(None));
    }

    /// The C functions of earlier releases, one declaration per line. The library must provide their symbols for
    /// databases that are not yet updated.
    const RELEASED_DECLARATIONS: &str = include_str!("../tests/upgrade/c_functions.sql");

    /// Creates a C function of an earlier release in a new schema, alongside the current extension.
    fn declare_in_new_schema(declaration: &str, schema: &str) {
        let run = |sql: &str| Spi::run(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
        run(&format!("CREATE SCHEMA {schema}"));
        let extension_schema = query_text(
            "SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'idempotency'",
        );
        let extension_schema = extension_schema.unwrap_or_default();
        // The first `@extschema@` qualifies the function's name. The others qualify the extension's types.
        run(&declaration
            .replacen("@extschema@", schema, 1)
            .replace("@extschema@", &extension_schema)
            .replace("MODULE_PATHNAME", "$libdir/idempotency"));
    }

    /// The signatures of all C functions that the library exports.
    const SIGNATURES: &[&[crate::pg::sql_function::Signature]] = &[
        crate::account::batch::SIGNATURES,
        crate::account::credit::SIGNATURES,
        crate::account::debit::SIGNATURES,
        crate::attempt::begin::SIGNATURES,
        crate::attempt::claim::SIGNATURES,
        crate::attempt::find::SIGNATURES,
        crate::attempt::worker::SIGNATURES,
        crate::attempt::reconcile::SIGNATURES,
        crate::maintenance::contracts::SIGNATURES,
        crate::maintenance::distributed_views::SIGNATURES,
        crate::maintenance::grants::SIGNATURES,
        crate::maintenance::metrics::SIGNATURES,
        crate::maintenance::planning::SIGNATURES,
        crate::maintenance::retention::SIGNATURES,
        crate::maintenance::table_access::SIGNATURES,
        crate::message::accept::SIGNATURES,
        crate::message::consume_batch::SIGNATURES,
        crate::message::position::SIGNATURES,
        crate::request::abandon::SIGNATURES,
        crate::request::batch::SIGNATURES,
        crate::request::find::SIGNATURES,
        crate::request::import::SIGNATURES,
        crate::request::reserve::SIGNATURES,
        crate::request::run::SIGNATURES,
    ];

    #[pg_test]
    fn c_symbols_match_the_sql_declarations() {
        let declarations = RELEASED_DECLARATIONS
            .lines()
            .filter(|line| !line.starts_with("--"));
        // Also declare the functions of earlier releases, so that the comparison below covers their symbols.
        for (number, declaration) in declarations.enumerate() {
            declare_in_new_schema(declaration, &format!("released_{number}"));
        }
        let mut exported: Vec<String> = SIGNATURES
            .iter()
            .copied()
            .flatten()
            .map(|function| {
                let types: Vec<String> = function
                    .arguments
                    .iter()
                    .map(|type_| type_.to_u32().to_string())
                    .collect();
                format!("{}({})", function.symbol, types.join(" "))
            })
            .collect();
        exported.sort();
        let declared = query_text(
            "SELECT string_agg(DISTINCT (p.prosrc || '(' || p.proargtypes::text || ')') COLLATE \"C\", E'\n') \
               FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang \
              WHERE l.lanname = 'c' AND p.prosrc LIKE 'idempotency%'",
        );
        assert_eq!(declared.unwrap_or_default(), exported.join("\n"));
        // All releases must declare a symbol with the same result type, because one library serves them all.
        let conflicting_symbols = query_text(
            "SELECT string_agg(s.prosrc, ' ') \
               FROM (SELECT p.prosrc FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang \
                      WHERE l.lanname = 'c' AND p.prosrc LIKE 'idempotency%' \
                      GROUP BY p.prosrc HAVING count(DISTINCT pg_get_function_result(p.oid)) > 1) AS s",
        );
        assert_eq!(conflicting_symbols, None, "one result type per symbol");
    }
}
