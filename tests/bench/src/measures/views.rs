//! The time to query the monitoring views with three million records, of which 1% have expired.

use std::time::Instant;

use anyhow::{ensure, Result};

use crate::report::{Reach, Report};
use crate::server::OWNER;
use crate::{database, Bench};

const DATABASE: &str = "views";

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    database::create(server, DATABASE, 1)?;
    server.run(
        DATABASE,
        r#"SELECT define_operation('order:v1', retention => '30 days');
           INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
           SELECT 'shop', 'order:v1', lpad(n::text, 36, '0'), 'completed', '{"amount": 1}', '{"balance": 999}',
                  now() - interval '30.3 days' * (1 - n / 3e6::float8)
             FROM generate_series(1, 3000000) AS n;
           SELECT count(begin_attempt('shop', 'order:v1', n::text, '1', lease => '1 ms'))
             FROM generate_series(1, 100) AS n"#,
    )?;
    server.run(DATABASE, "ANALYZE")?;
    let mut session = server.session(DATABASE, OWNER)?;
    for view in ["idempotency_metrics", "idempotency_attention"] {
        let mut times = Vec::new();
        for _ in 0..bench.rounds {
            let started = Instant::now();
            let rows = session.query(&format!("TABLE {view}"), &[])?;
            times.push(started.elapsed().as_secs_f64() * 1e3);
            ensure!(!rows.is_empty(), "{view} is empty");
        }
        report.figure_in(
            "ms",
            format!("{view}, 3,000,000 records"),
            Reach::AtMost(200.0),
            times,
        );
    }
    database::drop(server, DATABASE)
}
