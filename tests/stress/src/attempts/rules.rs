//! A small model of the attempt rules in docs/external-calls.md: the effect of each call on a key.
//!
//! The model has no clock. A lease is either running or expired.

use super::model::World;
use super::types::*;

impl World {
    /// Applies a call to a key. A rejected call may leave partial changes, which `World::make` undoes.
    pub fn call(&mut self, step: usize, key: usize, call: Call) -> Prediction {
        let predicted = match call {
            Call::Begin(request, token, lease) => self.begin(step, key, request, token, lease)?,
            Call::Renew(token, lease) => self.renew(key, token, lease),
            Call::Checkpoint(token, point, lease) => self.checkpoint(key, token, point, lease)?,
            Call::Complete(token, response) => {
                self.finish(key, token, State::Completed, response)?
            }
            Call::Refuse(token, response) => self.finish(key, token, State::Refused, response)?,
            Call::MarkUnknown(token, note) => self.mark_unknown(key, token, note)?,
            Call::Release(token) => self.release(key, token, Event::Released)?,
            Call::Retry(token) => self.release(key, token, Event::Retried)?,
            Call::Reconcile(verdict, response, expected) => {
                self.reconcile(key, verdict, response, expected, false)?
            }
            Call::RetryWithNewKey => self.reconcile(key, Verdict::Retry, 0, None, true)?,
            Call::ClaimStale(lease) => {
                return Ok((0..2)
                    .filter_map(|key| self.claim(step, key, lease))
                    .collect());
            }
            Call::Abandon => self.abandon(key)?,
            Call::RunOnce(request) => self.run_once(key, request)?,
            _ => {
                self.change_directly(step, key, call);
                return Ok(vec![]);
            }
        };
        Ok(vec![predicted])
    }

    fn held(&self, key: usize, token: Token) -> Result<Record, Rejection> {
        let record = self.key(key).record;
        record
            .filter(|record| record.token == Some(token))
            .ok_or(STALE)
    }

    fn put(&mut self, key: usize, record: Record) -> Record {
        self.now.keys[key].record = Some(record);
        record
    }

    fn require_durable(&self, key: usize, token: Option<Token>) -> Result<(), Rejection> {
        match token {
            Some(token) if self.now.begun.contains(&(key, token)) => Err(SAME_TRANSACTION),
            _ => Ok(()),
        }
    }

    /// Gives the attempt to a new owner, whose token must not appear in the key's history.
    fn acquire(
        &mut self,
        key: usize,
        next: Record,
        event: Event,
    ) -> Result<PredictedRow, Rejection> {
        let mut seen = self.key(key).history.iter().map(|entry| entry.1);
        if seen.any(|token| token == next.token) {
            return Err(STALE);
        }
        self.note_missing_beginning(key);
        self.put(key, next);
        self.note(key, event, next.token);
        self.now.begun.extend(next.token.map(|token| (key, token)));
        Ok(next.to_owner(key, "acquired"))
    }

    fn begin(
        &mut self,
        step: usize,
        key: usize,
        request: u8,
        token: Option<Token>,
        lease: Lease,
    ) -> Result<PredictedRow, Rejection> {
        let new = token.unwrap_or(Token::Issued(step, key));
        let Some(found) = self.key(key).record else {
            let first = Record {
                request: Some(request),
                number: Some(1),
                token: Some(new),
                lease,
                provider_key: Some(0),
                ..Record::BARE
            };
            return self.acquire(key, first, Event::Begun);
        };
        if found.state == State::Abandoned {
            return Err(ABANDONED);
        }
        if found.request != Some(request) {
            return Err(MISMATCH);
        }
        if found.state == State::Pending && token.is_some() && found.token == token {
            let again = Record { lease, ..found };
            return Ok(self.put(key, again).to_owner(key, "acquired"));
        }
        self.succeed(key, found, new, lease)
            .unwrap_or(Ok(found.to_other(key)))
    }

    /// If the lease has expired or was released, takes the attempt over, or marks it unknown if that is unsafe.
    fn succeed(
        &mut self,
        key: usize,
        found: Record,
        token: Token,
        lease: Lease,
    ) -> Option<Result<PredictedRow, Rejection>> {
        if found.state != State::Pending || found.lease == Lease::Runs {
            return None;
        }
        let is_settled = found.lease == Lease::GivenBack && !self.key(key).is_unsettled();
        let has_new_key = self.key(key).numbers(&[Event::ProviderKeyReplaced]).count() > 0;
        if is_settled || self.is_repeatable && (!found.is_old || has_new_key) {
            let next = Record {
                number: found.number.map(|number| number + 1),
                token: Some(token),
                lease,
                ..found
            };
            return Some(self.acquire(key, next, Event::TakenOver));
        }
        self.note(key, Event::Expired, found.token);
        let unknown = Record {
            state: State::Unknown,
            ..found
        };
        Some(Ok(self.put(key, unknown).to_other(key)))
    }

    fn claim(&mut self, step: usize, key: usize, lease: Lease) -> Option<PredictedRow> {
        let found = self.key(key).record?;
        self.succeed(key, found, Token::Issued(step, key), lease)?
            .ok()
    }

    fn renew(&mut self, key: usize, token: Token, lease: Lease) -> PredictedRow {
        let Some(found) = self.key(key).record else {
            return PredictedRow {
                key,
                state: "gone",
                replayed: false,
                response: None,
                number: None,
                own: None,
            };
        };
        if found.token != Some(token) {
            found.to_other(key)
        } else if found.state == State::Pending {
            let renewed = Record { lease, ..found };
            self.put(key, renewed).to_owner(key, "acquired")
        } else {
            PredictedRow {
                own: Some(found),
                ..found.to_other(key)
            }
        }
    }

    fn checkpoint(
        &mut self,
        key: usize,
        token: Token,
        point: u8,
        lease: Lease,
    ) -> Result<PredictedRow, Rejection> {
        let found = self.held(key, token)?;
        let (lease, state) = match found.state {
            State::Pending => (lease, "acquired"),
            State::Unknown => (found.lease, "unknown"),
            _ => return Err(WRONG_STATE),
        };
        let next = Record {
            lease,
            point: Some(point),
            ..found
        };
        Ok(self.put(key, next).to_owner(key, state))
    }

    fn finish(
        &mut self,
        key: usize,
        token: Token,
        state: State,
        response: u8,
    ) -> Result<PredictedRow, Rejection> {
        let found = self.held(key, token)?;
        if found.has_ended() {
            return replay_finished(key, found, state, response);
        }
        self.require_durable(key, Some(token))?;
        let (event, reported) = match state {
            State::Completed => (Event::Completed, "completed"),
            _ => (Event::Refused, "refused"),
        };
        self.note(key, event, Some(token));
        let ended = Record {
            state,
            response: Some(response),
            ..found
        };
        Ok(self.put(key, ended).to_owner(key, reported))
    }

    fn mark_unknown(
        &mut self,
        key: usize,
        token: Token,
        note: u8,
    ) -> Result<PredictedRow, Rejection> {
        let found = self.held(key, token)?;
        if found.has_ended() {
            return Err(WRONG_STATE);
        }
        self.require_durable(key, Some(token))?;
        let marks = |entry: &&(Event, Option<Token>, i32)| {
            matches!(entry.0, Event::MarkedUnknown(_)) && entry.1 == Some(token)
        };
        let marked = self.key(key).history.iter().rfind(marks).copied();
        match marked {
            Some((marked, ..)) if found.state == State::Unknown => {
                if marked != Event::MarkedUnknown(note) {
                    return Err(WRONG_STATE);
                }
            }
            _ => self.note(key, Event::MarkedUnknown(note), Some(token)),
        }
        let unknown = Record {
            state: State::Unknown,
            ..found
        };
        Ok(self.put(key, unknown).to_owner(key, "unknown"))
    }

    fn release(
        &mut self,
        key: usize,
        token: Token,
        event: Event,
    ) -> Result<PredictedRow, Rejection> {
        let found = self.held(key, token)?;
        if found.state != State::Pending || event == Event::Retried && !self.is_repeatable {
            return Err(WRONG_STATE);
        }
        if event == Event::Retried {
            self.require_durable(key, Some(token))?;
        }
        self.note(key, event, Some(token));
        Ok(self.give_back(key, found))
    }

    fn give_back(&mut self, key: usize, found: Record) -> PredictedRow {
        let free = Record {
            state: State::Pending,
            token: None,
            lease: Lease::GivenBack,
            ..found
        };
        self.put(key, free).to_owner(key, "released")
    }

    fn reconcile(
        &mut self,
        key: usize,
        verdict: Verdict,
        response: u8,
        expected: Option<Token>,
        is_new_to_provider: bool,
    ) -> Result<PredictedRow, Rejection> {
        let found = self.key(key).record.ok_or(WRONG_STATE)?;
        let is_unsettled = self.key(key).is_unsettled();
        let last_owner = self.key(key).last_owner().filter(|_| is_unsettled);
        if expected.is_some() && expected != found.token.or(last_owner) {
            return Err(STALE);
        }
        let state = match verdict {
            Verdict::Completed => State::Completed,
            Verdict::Refused => State::Refused,
            Verdict::Retry => State::Pending,
        };
        if found.has_ended() {
            return replay_finished(key, found, state, response);
        }
        let is_redundant = verdict == Verdict::Retry && !is_unsettled && !is_new_to_provider;
        // An operator who identifies the run may replace the verdict `retry` with a final one.
        let may_replace = verdict != Verdict::Retry && expected.is_some();
        let has_verdict = found.number == Some(self.key(key).reconciled());
        let is_rejected = match found.lease {
            Lease::Runs => true,
            Lease::HasRunOut => false,
            Lease::GivenBack => is_redundant || has_verdict && !may_replace,
        };
        if found.state == State::Pending && is_rejected {
            return Err(WRONG_STATE);
        }
        if verdict != Verdict::Retry {
            self.require_durable(key, found.token)?;
        }
        self.note(key, Event::Reconciled(verdict), found.token);
        if is_new_to_provider {
            self.note(key, Event::ProviderKeyReplaced, None);
        }
        if verdict == Verdict::Retry {
            let provider_key = found.provider_key.map(|n| n + u8::from(is_new_to_provider));
            let found = Record {
                provider_key,
                ..found
            };
            return Ok(self.give_back(key, found));
        }
        let ended = Record {
            state,
            response: Some(response),
            ..found
        };
        Ok(self.put(key, ended).to_owner(key, ended.reported_state()))
    }

    /// Abandons the key, provided that no owner of the attempt may have called the provider.
    fn abandon(&mut self, key: usize) -> Result<PredictedRow, Rejection> {
        let found = self.key(key).record;
        if let Some(found) = found.filter(Record::has_ended) {
            return Ok(found.to_client(key));
        }
        let burnt = Record {
            state: State::Abandoned,
            ..Record::BARE
        };
        let Some(found) = found else {
            self.put(key, burnt);
            return Ok(PredictedRow {
                replayed: false,
                ..burnt.to_client(key)
            });
        };
        if found.state == State::Pending && found.lease == Lease::Runs {
            return Err(HELD);
        }
        let is_performed = found.reported_state() != "released"
            || found.point.is_some()
            || self.key(key).may_have_called_after(0);
        if is_performed {
            return Ok(PredictedRow {
                state: "unknown",
                ..found.to_client(key)
            });
        }
        self.note(key, Event::Abandoned, None);
        let abandoned = Record {
            state: State::Abandoned,
            ..found
        };
        Ok(PredictedRow {
            replayed: false,
            ..self.put(key, abandoned).to_client(key)
        })
    }

    fn run_once(&mut self, key: usize, request: u8) -> Result<PredictedRow, Rejection> {
        match self.key(key).record {
            None => {
                let performed = Record {
                    state: State::Completed,
                    request: Some(request),
                    response: Some(0),
                    ..Record::BARE
                };
                Ok(PredictedRow {
                    replayed: false,
                    ..self.put(key, performed).to_client(key)
                })
            }
            Some(found) if found.state == State::Abandoned => Err(ABANDONED),
            Some(found) if found.request != Some(request) => Err(MISMATCH),
            Some(found) if found.has_ended() => Ok(found.to_client(key)),
            Some(_) => Err(HELD),
        }
    }

    /// Applies a change that no extension function makes, such as lease expiry or a restore from backup.
    fn change_directly(&mut self, step: usize, key: usize, call: Call) {
        let key = &mut self.now.keys[key];
        match call {
            Call::RunOut => {
                let running = key.record.as_mut();
                if let Some(record) = running.filter(|record| record.lease == Lease::Runs) {
                    record.lease = Lease::HasRunOut;
                }
            }
            Call::Age => key
                .record
                .iter_mut()
                .for_each(|record| record.is_old = true),
            Call::Delete => key.record = None,
            Call::Purge => {
                key.record = None;
                key.history.clear();
            }
            Call::Save => key.saved.push((step, key.record)),
            Call::Restore(step) => {
                let saved = key.saved.iter().find(|(saved, _)| *saved == step);
                key.record = saved.and_then(|(_, record)| *record);
            }
            _ => {}
        }
    }
}

/// A finished attempt is final: a call with the same state and response is replayed, and any other is rejected.
fn replay_finished(
    key: usize,
    found: Record,
    state: State,
    response: u8,
) -> Result<PredictedRow, Rejection> {
    if found.state != state || found.response != Some(response) {
        return Err(WRONG_STATE);
    }
    Ok(PredictedRow {
        own: Some(found),
        ..found.to_other(key)
    })
}
