//! The functions for requests whose effect is inside the database: `run_once`, `run_sql_once`, `reserve_request`,
//! `complete_request`, `refuse_request`, `find_request`, `abandon_request` and `import_requests`.

pub mod abandon;
pub mod batch;
mod effect;
pub mod find;
pub mod import;
pub mod reserve;
pub mod run;
