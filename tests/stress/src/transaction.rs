//! Runs a plan once as a transaction, and records its calls and their results.

use std::collections::HashSet;
use std::time::Duration;

use crate::attempts::types::FAILED_TRANSACTION;
use crate::call::Kind;
use crate::history::Event;
use crate::plan::{Ending, Plan, Savepoint, Step};
use crate::session::{Failure, Session};
use crate::worker::{CALLS, Worker};

/// How one execution of a plan ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    Committed,
    /// Rolled back, either as planned or because a call was rejected.
    Undone,
    /// Failed with a transient error, and should be retried.
    Again,
    /// The connection was lost, so the transaction may or may not have committed.
    Unknown,
}

/// The calls that were sent in one transaction.
#[derive(Default)]
pub struct Transcript {
    pub calls: Vec<Sent>,
    /// Whether the transaction may have reached its commit.
    pub may_stand: bool,
}

pub struct Sent {
    pub event: Event,
    /// The transaction had already used this key, so the result may reflect its uncommitted changes.
    pub is_own: bool,
    pub stands: bool,
}

impl Worker {
    /// Runs the plan. Returns `None` if the caller must now drop the connection.
    pub async fn transact(
        &self,
        session: &Session,
        plan: &Plan,
        transcript: &mut Transcript,
    ) -> Result<Option<End>, Failure> {
        // Above READ COMMITTED, every call sees the keys as of the transaction's start.
        let mut since = None;
        if !plan.is_single {
            if plan.level != "READ COMMITTED" {
                since = Some(self.history.now());
            }
            session
                .batch(&format!("BEGIN ISOLATION LEVEL {}", plan.level))
                .await?;
        }
        transcript.may_stand = plan.is_single;
        let (mut touched, mut has_claimed) = (HashSet::new(), false);
        for (number, step) in plan.steps.iter().enumerate() {
            let is_last = number + 1 == plan.steps.len();
            let mut event = self.history.begin(self.number, &step.work);
            event.sent = since.unwrap_or(event.sent);
            // A claim can affect the key of any attempt.
            has_claimed |= !plan.is_single && step.work.is_claim();
            let identity = step.work.identity();
            let is_claimed = has_claimed && identity.kind == Kind::Attempt;
            let call = Sent {
                event,
                is_own: !touched.insert(identity.clone()) || is_claimed,
                stands: plan.is_single || step.savepoint != Some(Savepoint::RolledBack),
            };
            transcript.calls.push(call);
            let Some(call) = transcript.calls.last_mut() else {
                break;
            };
            if let (Ending::VanishInCall(after), true) = (plan.ending, is_last) {
                let sent = step.work.send(session);
                let _ = tokio::time::timeout(Duration::from_micros(after), sent).await;
                return Ok(None);
            }
            self.step(session, plan, step, call).await?;
        }
        if plan.is_single {
            return Ok(Some(End::Committed));
        }
        transcript.may_stand = plan.ending != Ending::Rollback;
        match plan.ending {
            Ending::Rollback => {
                session.batch("ROLLBACK").await?;
                Ok(Some(End::Undone))
            }
            Ending::Prepare => self.commit_in_two_phases(session).await.map(Some),
            Ending::VanishInCommit(after) => {
                let _ = tokio::time::timeout(Duration::from_micros(after), session.batch("COMMIT"))
                    .await;
                Ok(None)
            }
            Ending::Commit | Ending::VanishInCall(_) => {
                session.batch("COMMIT").await?;
                Ok(Some(End::Committed))
            }
        }
    }

    /// Prepares and commits. A prepared transaction outlives its session, so after a failure this reconnects to commit
    /// it.
    async fn commit_in_two_phases(&self, session: &Session) -> Result<End, Failure> {
        let name = format!("client-{}", self.number);
        let commit = format!("COMMIT PREPARED '{name}'");
        let mut end = match session
            .batch(&format!("PREPARE TRANSACTION '{name}'"))
            .await
        {
            Ok(()) if session.batch(&commit).await.is_ok() => return Ok(End::Committed),
            Ok(()) => End::Committed,
            Err(Failure::Lost) => End::Undone,
            Err(failure) => return Err(failure),
        };
        let is_there = format!("SELECT count(*) FROM pg_prepared_xacts WHERE gid = '{name}'");
        loop {
            let Ok(session) = Session::open(&self.target).await else {
                continue;
            };
            match session.number(&is_there).await {
                Ok(0) => return Ok(end),
                // The transaction was prepared, so this loop will commit it, even if the response is lost.
                Ok(_) => {
                    end = End::Committed;
                    let _ = session.batch(&commit).await;
                }
                Err(_) => {}
            }
        }
    }

    async fn step(
        &self,
        session: &Session,
        plan: &Plan,
        step: &Step,
        call: &mut Sent,
    ) -> Result<(), Failure> {
        let savepoint = if plan.is_single { None } else { step.savepoint };
        if savepoint.is_some() {
            session.batch("SAVEPOINT around").await?;
        }
        let result = step.work.send(session).await;
        self.counts.add(CALLS);
        call.event.ended = self.history.now();
        match result {
            Ok(rows) => {
                let saw = match step.work.performed(&rows) {
                    Some(true) => "executed",
                    Some(false) => "replayed",
                    None => "answered",
                };
                self.counts.add(&format!("{} {saw}", step.work.name()));
                call.event.outcome = Some(Ok(rows));
            }
            // When preparing a statement, the driver stops reading after its description and misses an interruption
            // that follows. The next statement then finds the transaction already failed.
            Err(Failure::Rejected(rejection)) if rejection.is(FAILED_TRANSACTION) => {
                return Err(Failure::Interrupted(FAILED_TRANSACTION.0));
            }
            Err(Failure::Rejected(rejection)) => {
                call.stands = false;
                call.event.outcome = Some(Err(rejection.clone()));
                let failure = Failure::Rejected(rejection);
                if savepoint.is_none() {
                    return Err(failure);
                }
                self.check_failure(plan, &failure);
                return session.batch("ROLLBACK TO around; RELEASE around").await;
            }
            Err(failure) => return Err(failure),
        }
        match savepoint {
            Some(Savepoint::Released) => session.batch("RELEASE around").await,
            Some(Savepoint::RolledBack) => session.batch("ROLLBACK TO around").await,
            None => Ok(()),
        }
    }
}
