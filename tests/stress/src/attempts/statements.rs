//! The SQL statements for calls on attempts. All parameters and result columns are text.

use super::compare::Known;
use super::types::{Call, Lease, Verdict};

const ATTEMPT: &str = "SELECT a.scope, a.request_key, a.state, a.replayed::text, a.attempt::text, a.token::text, \
     a.recovery_point, a.recovery_data::text, a.response::text, a.http_status::text, a.provider_key FROM";
const OUTCOME: &str = "SELECT $1, $3, o.state, o.replayed::text, NULL, NULL, NULL, NULL, \
     o.response::text, o.http_status::text, NULL FROM";
const KEY: &str = "scope = $1 AND operation = $2 AND request_key = $3";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Statement {
    Begin,
    Renew,
    Checkpoint,
    Complete,
    Refuse,
    MarkUnknown,
    Release,
    Retry,
    Reconcile,
    Claim,
    Find,
    History,
    Abandon,
    Run,
    RunOut,
    Age,
    Delete,
    Purge,
    Save,
    Restore,
}

impl Statement {
    pub const ALL: [Statement; 20] = [
        Self::Begin,
        Self::Renew,
        Self::Checkpoint,
        Self::Complete,
        Self::Refuse,
        Self::MarkUnknown,
        Self::Release,
        Self::Retry,
        Self::Reconcile,
        Self::Claim,
        Self::Find,
        Self::History,
        Self::Abandon,
        Self::Run,
        Self::RunOut,
        Self::Age,
        Self::Delete,
        Self::Purge,
        Self::Save,
        Self::Restore,
    ];

    pub fn text(self) -> String {
        match self {
            Self::Begin => format!("{ATTEMPT} begin_attempt($1, $2, $3, $4::jsonb, $5::interval, $6::uuid) AS a"),
            Self::Renew => format!("{ATTEMPT} renew_attempt($1, $2, $3, $4::uuid, $5::interval) AS a"),
            Self::Checkpoint => {
                format!("{ATTEMPT} checkpoint_attempt($1, $2, $3, $4::uuid, $5, $6::jsonb, $7::interval) AS a")
            }
            Self::Complete => format!("{ATTEMPT} complete_attempt($1, $2, $3, $4::uuid, $5::jsonb) AS a"),
            Self::Refuse => format!("{ATTEMPT} refuse_attempt($1, $2, $3, $4::uuid, $5::jsonb) AS a"),
            Self::MarkUnknown => format!("{ATTEMPT} mark_attempt_unknown($1, $2, $3, $4::uuid, $5) AS a"),
            Self::Release => format!("{ATTEMPT} release_attempt($1, $2, $3, $4::uuid) AS a"),
            Self::Retry => format!("{ATTEMPT} retry_attempt($1, $2, $3, $4::uuid) AS a"),
            Self::Reconcile => {
                format!("{ATTEMPT} reconcile_attempt($1, $2, $3, $4, 'seen', $5::jsonb, $6::int, $7::uuid, $8::bool) AS a")
            }
            Self::Claim => format!("{ATTEMPT} claim_stale_attempts($1::int, $2, $3::interval) AS a ORDER BY a.scope"),
            Self::Find => format!("{ATTEMPT} find_attempt($1, $2, $3) AS a"),
            Self::History => format!(
                "SELECT coalesce(string_agg(concat_ws(' ', event, CASE event WHEN 'marked_unknown' THEN note END), ', ' ORDER BY happened_at), '')
                   FROM idempotency_attempt_history WHERE {KEY}"
            ),
            Self::Abandon => format!("{OUTCOME} abandon_request($1, $2, $3) AS o"),
            Self::Run => {
                format!("{OUTCOME} run_sql_once($1, $2, $3, $4::jsonb, $$SELECT '{{\"r\": 0}}'::jsonb$$) AS o")
            }
            Self::RunOut => format!(
                "UPDATE idempotency_record SET lease_until = clock_timestamp()
                  WHERE {KEY} AND state = 'pending' AND lease_until > clock_timestamp()"
            ),
            Self::Age => format!("UPDATE idempotency_record SET created_at = created_at - interval '3 days' WHERE {KEY}"),
            Self::Delete => format!("DELETE FROM idempotency_record WHERE {KEY}"),
            Self::Purge => format!("DELETE FROM idempotency_attempt_history WHERE {KEY}"),
            Self::Save => format!("INSERT INTO saved SELECT $4::int, request_key, r FROM idempotency_record AS r WHERE {KEY}"),
            Self::Restore => "INSERT INTO idempotency_record SELECT (row).* FROM saved
                WHERE request_key = $3 AND (row).scope = $1 AND (row).operation = $2 AND step = $4::int"
                .to_owned(),
        }
    }
}

/// Returns a call's statements and arguments for the scope, operation and key in `at`. Returns none for transaction
/// control.
pub fn of(
    call: Call,
    step: usize,
    at: &[Option<String>; 3],
    known: &Known,
) -> Vec<(Statement, Vec<Option<String>>)> {
    let with = |more: &[Option<String>]| [&at[..], more].concat();
    let uuid = |token| Some(known.uuid(token));
    let one = |statement, more: &[Option<String>]| vec![(statement, with(more))];
    match call {
        Call::Begin(request, token, lease) => {
            let own = token.and_then(uuid);
            one(
                Statement::Begin,
                &[json("n", request), interval(lease), own],
            )
        }
        Call::Renew(token, lease) => one(Statement::Renew, &[uuid(token), interval(lease)]),
        Call::Checkpoint(token, point, lease) => {
            let name = Some(format!("point {point}"));
            let rest = [uuid(token), name, json("p", point), interval(lease)];
            one(Statement::Checkpoint, &rest)
        }
        Call::Complete(token, response) => {
            one(Statement::Complete, &[uuid(token), json("r", response)])
        }
        Call::Refuse(token, response) => {
            one(Statement::Refuse, &[uuid(token), json("r", response)])
        }
        Call::MarkUnknown(token, note) => one(
            Statement::MarkUnknown,
            &[uuid(token), Some(note.to_string())],
        ),
        Call::Release(token) => one(Statement::Release, &[uuid(token)]),
        Call::Retry(token) => one(Statement::Retry, &[uuid(token)]),
        Call::Reconcile(verdict, response, expected) => {
            let (verdict, response, status) = match verdict {
                Verdict::Completed => ("completed", json("r", response), Some("200".to_owned())),
                Verdict::Refused => ("refused", json("r", response), Some("422".to_owned())),
                Verdict::Retry => ("retry", None, None),
            };
            let verdict = Some(verdict.to_owned());
            let expected = expected.and_then(uuid);
            let same = Some("false".to_owned());
            one(
                Statement::Reconcile,
                &[verdict, response, status, expected, same],
            )
        }
        Call::RetryWithNewKey => {
            let (verdict, new_key) = (Some("retry".to_owned()), Some("true".to_owned()));
            one(Statement::Reconcile, &[verdict, None, None, None, new_key])
        }
        Call::ClaimStale(lease) => {
            let all = Some("100".to_owned());
            vec![(Statement::Claim, vec![all, at[1].clone(), interval(lease)])]
        }
        Call::Look => one(Statement::Find, &[]),
        Call::Abandon => one(Statement::Abandon, &[]),
        Call::RunOnce(request) => one(Statement::Run, &[json("n", request)]),
        Call::RunOut => one(Statement::RunOut, &[]),
        Call::Age => one(Statement::Age, &[]),
        Call::Delete => one(Statement::Delete, &[]),
        Call::Purge => vec![
            (Statement::Delete, with(&[])),
            (Statement::Purge, with(&[])),
        ],
        Call::Save => one(Statement::Save, &[Some(step.to_string())]),
        Call::Restore(saved) => vec![
            (Statement::Delete, with(&[])),
            (Statement::Restore, with(&[Some(saved.to_string())])),
        ],
        Call::Start
        | Call::StartRepeatableRead
        | Call::Savepoint
        | Call::RollbackToSavepoint
        | Call::Commit
        | Call::Rollback => vec![],
    }
}

fn json(name: &str, number: u8) -> Option<String> {
    Some(format!("{{\"{name}\": {number}}}"))
}

/// An expired lease is simulated by one so short that it ends before the next call.
fn interval(lease: Lease) -> Option<String> {
    let interval = match lease {
        Lease::Runs => "1 hour",
        _ => "1 microsecond",
    };
    Some(interval.to_owned())
}
