//! Tests on a real server. The `PG*` variables name a superuser's connection, and each test creates its own database.
//! EDITION selects `extension` or, by default, `sql_edition`.
#![cfg(feature = "axum")]
#![allow(clippy::unwrap_used, clippy::panic)]

mod attempt;
mod attempt_faults;
mod attempt_layers;
mod attempt_mode;
mod bodies;
mod cancellation;
mod cases;
mod client_errors;
mod comparison;
mod contention;
mod endings;
mod events;
mod faults;
mod framing;
mod handler_ends;
mod install;
mod late_record;
mod layer;
mod manual;
mod names;
mod nesting;
mod once;
mod options;
mod outage;
mod record;
mod recovery;
mod replay;
mod secrets;
mod session;
mod shutdown;
mod support;
mod transaction_mode;
mod unsettled;
mod whole_router;
