//! One client of the mixed workload. It generates and runs plans, retries as a well-behaved client would, and records
//! its calls and their results in the history.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Instant;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::bad_input::{self, BAD_INPUTS};
use crate::counts::Counts;
use crate::edition::Edition;
use crate::faults::{FAULT, Fault, Faults};
use crate::history::{Event, Fate, History};
use crate::maintenance::{self, MAINTENANCE};
use crate::mixed::Length;
use crate::plan::{Memory, Plan};
use crate::session::{Failure, Session, Target};
use crate::transaction::{End, Sent, Transcript};
use crate::work::Work;

/// The maximum number of tries per plan, ample on a healthy server. A plan that needs more is dropped and counted.
const ATTEMPTS: u32 = 100;

/// The name under which calls are counted.
pub const CALLS: &str = "calls";
/// The probability of an invalid call before each transaction, and likewise of a maintenance call.
const OTHERS: f64 = 0.01;

pub struct Worker {
    pub target: Target,
    pub session: Option<Session>,
    pub number: usize,
    /// The PID of this client's backend, for the reaper and faults to target. 0 while disconnected.
    pub pid: Arc<AtomicI32>,
    pub history: Arc<History>,
    pub counts: Arc<Counts>,
    /// The enabled faults, which determine the errors that are expected.
    pub faults: Arc<Faults>,
    pub memory: Memory,
}

impl Worker {
    pub async fn run(mut self, seed: u64, length: Length) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(seed);
        let started = Instant::now();
        for transaction in 0..length.calls {
            if started.elapsed() > length.time {
                break;
            }
            for name in [BAD_INPUTS, MAINTENANCE] {
                if rng.random_bool(OTHERS) {
                    self.send_other(name, &mut rng).await;
                }
            }
            let plan = Plan::random(&mut rng, transaction, &self.memory, &self.faults);
            for step in &plan.steps {
                self.memory.sent(&step.work);
            }
            if self.carry_out(&plan).await == End::Unknown {
                self.find_out(&plan).await;
            }
        }
        Ok(())
    }

    /// After an unknown outcome, retries each call until its outcome is known, as a real client would.
    async fn find_out(&mut self, plan: &Plan) {
        for step in &plan.steps {
            let single = Plan::single(step.work.clone());
            while self.carry_out(&single).await == End::Unknown {}
        }
    }

    async fn carry_out(&mut self, plan: &Plan) -> End {
        for _ in 0..ATTEMPTS {
            let mut transcript = Transcript::default();
            let mut end = self.attempt(plan, &mut transcript).await;
            // A transaction whose commit was never sent has certainly rolled back.
            if end == End::Unknown && !transcript.may_stand {
                end = End::Undone;
            }
            self.write_down(transcript, end);
            self.counts.add(match end {
                End::Committed => "transactions committed",
                End::Undone => "transactions rolled back",
                End::Again => "transactions started again",
                End::Unknown => "transactions of unknown outcome",
            });
            if end != End::Again {
                return end;
            }
        }
        self.counts.add("transactions given up");
        End::Undone
    }

    fn write_down(&mut self, transcript: Transcript, end: End) {
        let now = self.history.now();
        for Sent {
            event,
            is_own,
            stands,
        } in transcript.calls
        {
            let has_outcome = event.outcome.is_some();
            if stands && end == End::Committed && has_outcome {
                self.remember(&event);
                let (ended, fate) = (now, Fate::Committed);
                self.history.add(Event {
                    ended,
                    fate,
                    ..event
                });
                continue;
            }
            // The result still shows the key's committed state, unless this transaction had already used the key.
            if has_outcome && !is_own {
                let fate = Fate::Undone;
                self.history.add(Event {
                    fate,
                    ..event.clone()
                });
            }
            if stands && end == End::Unknown {
                let (ended, fate) = (u64::MAX, Fate::Unknown);
                self.history.add(Event {
                    ended,
                    fate,
                    ..event
                });
            }
        }
    }

    /// Whether the database starts at an old release of the extension.
    fn may_lack_functions(&self) -> bool {
        self.target.edition == Edition::Extension && self.faults.contains(Fault::Update)
    }

    fn remember(&mut self, event: &Event) {
        if let (Work::Attempt(act), Some(Ok(rows))) = (&event.work, &event.outcome) {
            let held = rows
                .iter()
                .filter_map(|row| act.acquired(event.number, row));
            held.for_each(|held| self.memory.acquired(held));
        }
    }

    /// Sends an invalid call, which must be rejected, or a maintenance call, which must succeed.
    async fn send_other(&mut self, name: &'static str, rng: &mut StdRng) {
        let Ok(session) = self.connect().await else {
            return;
        };
        let sent = if name == BAD_INPUTS {
            bad_input::send(&session, rng).await
        } else {
            let is_updated = self.may_lack_functions();
            maintenance::send(&session, self.target.edition, is_updated, self.number, rng).await
        };
        match sent {
            Ok(()) => self.counts.add(name),
            Err(Failure::Rejected(rejection))
                if rejection.sqlstate == "42883" && self.may_lack_functions() => {}
            Err(Failure::Rejected(rejection)) => self.history.violation(rejection.to_string()),
            Err(Failure::Lost) => return,
            Err(_) => {}
        }
        self.session = Some(session);
    }

    /// Returns the existing session, or opens one. Odd-numbered clients use the SPI access path.
    async fn connect(&mut self) -> Result<Session> {
        if let Some(session) = self.session.take() {
            return Ok(session);
        }
        let session = Session::open(&self.target).await?;
        if self.number % 2 == 1 {
            session
                .batch("SET idempotency.table_access = 'spi'")
                .await?;
        }
        self.pid.store(session.pid, Ordering::Relaxed);
        Ok(session)
    }

    async fn attempt(&mut self, plan: &Plan, transcript: &mut Transcript) -> End {
        // A fault may break the connection while it is being opened.
        let Ok(session) = self.connect().await else {
            return End::Again;
        };
        let end = match self.transact(&session, plan, transcript).await {
            Ok(Some(end)) => end,
            Ok(None) => {
                self.pid.store(0, Ordering::Relaxed);
                session.vanish();
                self.counts.add(&format!("{FAULT}{}", Fault::Vanish.name()));
                return End::Unknown;
            }
            Err(Failure::Lost) => {
                self.pid.store(0, Ordering::Relaxed);
                self.counts.add("connections lost");
                return End::Unknown;
            }
            Err(failure) => {
                self.check_failure(plan, &failure);
                // Only a call may be rejected. An error from BEGIN, SAVEPOINT or COMMIT is a violation.
                if let Failure::Rejected(rejection) = &failure {
                    let of_call = transcript
                        .calls
                        .last()
                        .and_then(|call| call.event.outcome.as_ref());
                    if of_call != Some(&Err(rejection.clone())) {
                        self.history.violation(format!("{rejection}: {plan:?}"));
                    }
                }
                let end = match failure {
                    Failure::Rejected(_) | Failure::Absent => End::Undone,
                    _ => End::Again,
                };
                if !plan.is_single && session.batch("ROLLBACK").await.is_err() {
                    return end;
                }
                end
            }
        };
        self.session = Some(session);
        end
    }

    /// Counts a failure, and records a violation if nothing explains it. Whether a rejection was correct is checked
    /// later, against the key's history.
    pub fn check_failure(&self, plan: &Plan, failure: &Failure) {
        match failure {
            Failure::Lost => {}
            Failure::Again(state) => {
                self.counts.add(&format!("{state} at {}", plan.level));
                let is_explained = plan.level != "READ COMMITTED" || self.faults.explain(state);
                if *state == "40001" && !is_explained {
                    self.history.violation(format!(
                        "40001 at READ COMMITTED, with nothing purged: {plan:?}"
                    ));
                }
            }
            Failure::Interrupted(state) => {
                self.counts.add(&format!("{state}, interrupted"));
                if !self.faults.explain(state) {
                    self.history
                        .violation(format!("{state}, and nobody interrupts: {plan:?}"));
                }
            }
            Failure::Absent => {
                self.counts.add("functions that came with an update");
                if !self.may_lack_functions() {
                    self.history
                        .violation(format!("no such function: {plan:?}"));
                }
            }
            Failure::Rejected(rejection) => {
                let reason = &rejection.reason;
                self.counts
                    .add(&format!("{} refused: {reason}", rejection.sqlstate));
            }
        }
    }
}
