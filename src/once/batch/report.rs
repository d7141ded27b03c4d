//! Builds the `idempotency_item` rows of a batch, and counts its results in the metrics.

use crate::error::{INVALID_ARGUMENT, Result};
use crate::identity::Operation;
use crate::once::batch::{Item, Key, Status};
use crate::once::count;
use crate::once::replay::{Durability, wait_until_durable};
use crate::pg::call::FunctionCall;
use crate::pg::memory::allocator;
use crate::record::{self, EffectOutput, Record, RecordState, ReplayVerdict, StoredComparison};
use crate::store::{Deadline, Store};
use crate::value::{Text, Value};
use core::iter;
use pgrx::pg_sys::Datum;

/// The columns `verdict`, `replayed`, `response` and `sqlstate`.
type Verdict<'a> = [Value<'a>; 4];

const INVALID: Verdict<'static> = rejected(constant_text!("failed"), constant_text!("22023"));
const NO_ACCOUNT: Verdict<'static> = rejected(constant_text!("failed"), constant_text!("23503"));

/// The verdict of an item for which the single call raises `sqlstate`, and stores nothing.
const fn rejected<'a>(verdict: Text<'a>, sqlstate: Text<'a>) -> Verdict<'a> {
    [
        Value::Text(verdict),
        Value::Bool(false),
        Value::Null,
        Value::Text(sqlstate),
    ]
}

fn finished(state: RecordState, replayed: bool, output: EffectOutput<'_>) -> Verdict<'_> {
    let sqlstate = output.refusal.map(|refusal| refusal.sqlstate);
    [
        Value::Text(state.name()),
        Value::Bool(replayed),
        output.response.map_or(Value::Null, Value::Json),
        sqlstate.map_or(Value::Null, Value::Text),
    ]
}

/// Returns one row for each element of `request_keys`, once the records that were found are durable. Fails like the
/// single call if a key's record is unfinished.
pub fn report<'a>(
    call: &FunctionCall<'a>,
    store: &Store<'a>,
    operation: Operation<'a>,
    deadline: Deadline,
    keys: &[Key<'a>],
    request_keys: &[Option<Text<'a>>],
) -> Result<Datum> {
    wait_until_durable(store, operation, deadline, Durability::Session)?;
    let mut verdicts = allocator::collect(request_keys.iter().map(|_| INVALID));
    let (now, mut completed, mut refused) = (store.now(), 0, 0);
    for key in keys {
        let items = iter::once(&key.first).chain(&key.repeats);
        match key.status {
            Status::Absent | Status::Reserved(_) => {}
            Status::NoAccount => items.for_each(|item| verdicts[item.index] = NO_ACCOUNT),
            Status::Found(ref record) => replay(call, record, items, now, &mut verdicts)?,
            Status::Performed { stored, response } => {
                let output = EffectOutput {
                    response,
                    ..stored.output
                };
                verdicts[key.first.index] = finished(stored.state, false, output);
                match stored.state {
                    RecordState::Refused => refused += 1,
                    _ => completed += 1,
                }
                if !key.repeats.is_empty() {
                    let record = Record {
                        state: stored.state,
                        request: key.stored_request(store),
                        output: stored.output,
                        attempt: None,
                        created_at: now,
                        completed_at: Some(now),
                    };
                    replay(call, &record, key.repeats.iter(), now, &mut verdicts)?;
                }
            }
        }
    }
    count::batch(operation, completed, refused);
    let rows = (1..).zip(request_keys).zip(verdicts);
    Ok(call.rows(rows.map(
        |((ordinality, key), [verdict, replayed, response, sqlstate])| {
            let (ordinality, key) = (Value::Bigint(ordinality), key.map(Value::Text));
            let key = key.unwrap_or(Value::Null);
            [ordinality, key, verdict, replayed, response, sqlstate]
        },
    )))
}

/// Compares items with the record of their key, and sets their verdicts.
fn replay<'i, 'a: 'i>(
    call: &FunctionCall<'a>,
    record: &Record<'a>,
    items: impl Iterator<Item = &'i Item<'a>>,
    now: i64,
    verdicts: &mut [Verdict<'a>],
) -> Result<()> {
    let comparison = StoredComparison::new(&record.request);
    let rejected = |verdict| rejected(verdict, constant_text!("22023"));
    for item in items {
        let identity = item.call.identity;
        let verdict = record::replay_one_of_many(record, &comparison, &item.call.incoming, now);
        count::verdict(identity, record, &verdict, now);
        verdicts[item.index] = match verdict {
            ReplayVerdict::Mismatch(_) => rejected(constant_text!("mismatch")),
            // The request is too large or too deep to have been stored, so it cannot equal the stored one.
            ReplayVerdict::Incomparable(error) if error.reason() == Some(INVALID_ARGUMENT) => {
                count::mismatched(identity.operation());
                rejected(constant_text!("mismatch"))
            }
            ReplayVerdict::Abandoned | ReplayVerdict::Gone => rejected(record.state.name()),
            verdict => {
                let outcome = verdict.into_result().inspect_err(|_| {
                    if let &[scope, operation, key] = identity.key().values() {
                        call.set_error_context(scope, operation, key);
                    }
                })?;
                finished(record.state, true, outcome.output)
            }
        };
    }
    Ok(())
}
