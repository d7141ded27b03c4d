//! Administrative functions: retention, contracts, grants, metrics, access paths and Citus support.

pub mod contracts;
pub mod delegation;
pub mod distributed_views;
pub mod grants;
pub mod metrics;
pub mod retention;
pub mod table_access;
