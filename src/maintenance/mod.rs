//! Administrative functions: retention, contracts, grants, metrics, access paths and Citus support.

pub mod contracts;
mod delegation;
pub mod distributed_views;
pub mod grants;
pub mod metrics;
pub mod planning;
pub mod retention;
pub mod table_access;
