//! Runs sequences of calls on a real server, and compares every result with the model's.
//!
//! Each call is followed by `find_attempt`, to check the resulting state. Statements are pipelined, except when a call
//! needs a token from a pending result.

use std::collections::HashMap;

use anyhow::Result;
use futures_util::future::join_all;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Statement as Prepared};

use super::compare::{self, Expected, Known, SCOPES, Sent};
use super::draw::{Sequence, Step};
use super::model::World;
use super::statements::{self, Statement};
use super::types::Call;

/// The number of pending results at which the player stops sending and waits.
const AHEAD: usize = 24;
pub struct Player {
    client: Client,
    statements: HashMap<Statement, Prepared>,
    /// Each player has dedicated operations, so that it claims only its attempts.
    number: usize,
}

fn operation(player: usize, is_repeatable: bool, is_reconciled: bool) -> String {
    format!("walk-{player}-{is_repeatable}-{is_reconciled}:v1")
}

impl Player {
    pub async fn new(client: Client, number: usize) -> Result<Self> {
        client
            .batch_execute(
                "SET client_min_messages = warning;
                 CREATE TEMP TABLE saved (step int, request_key text, row idempotency_record);
                 CREATE INDEX ON saved (request_key)",
            )
            .await?;
        for (repeatable, reconcile) in [(false, false), (false, true), (true, false), (true, true)]
        {
            client
                .batch_execute(&format!(
                    "SELECT configure_operation('{}', jsonb_build_object('retention', '30 days', 'reconcile', {reconcile},
                         'repeatable', {repeatable}, 'repeatable_for', CASE WHEN {repeatable} THEN '1 day' END))",
                    operation(number, repeatable, reconcile)
                ))
                .await?;
        }
        let mut statements = HashMap::new();
        for statement in Statement::ALL {
            let text = statement.text();
            let types = [Type::TEXT; 8];
            let prepared = client
                .prepare_typed(&text, &types[..parameters(&text)])
                .await?;
            statements.insert(statement, prepared);
        }
        Ok(Player {
            client,
            statements,
            number,
        })
    }

    /// Runs a sequence with `name` as its request key. Returns the first difference from the model, if any.
    pub async fn play(&self, name: u64, sequence: &Sequence) -> Result<Option<String>> {
        let name = &name.to_string();
        let operation = &operation(self.number, sequence.is_repeatable, sequence.is_reconciled);
        let at = |key: usize| [SCOPES[key], operation, name].map(|part| Some(part.to_owned()));
        let found = self.compare(name, sequence, &at).await?;
        self.client.batch_execute("ROLLBACK").await?;
        join_all((0..2).flat_map(|key| {
            let delete = self.send(Statement::Delete, at(key).to_vec());
            [delete, self.send(Statement::Purge, at(key).to_vec())]
        }))
        .await
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?;
        Ok(found)
    }

    async fn compare(
        &self,
        name: &str,
        sequence: &Sequence,
        at: &(dyn Fn(usize) -> [Option<String>; 3] + Sync),
    ) -> Result<Option<String>> {
        let mut world = World::new(sequence.is_repeatable, sequence.is_reconciled);
        let (mut known, mut sent) = (Known::of(name), Vec::new());
        for &step in &sequence.steps {
            if !world.allows(step.call) {
                continue;
            }
            let is_waited_for = step.token().is_some_and(|token| !known.has(token));
            if (is_waited_for || sent.len() >= AHEAD)
                && let Some(found) = known.compare(&mut sent).await
            {
                return Ok(Some(found));
            }
            let result = world.make(step.number, step.key, step.call);
            for statement in self.start(step, &at(step.key), &known) {
                sent.push((Expected::of(step, result.clone()), statement));
            }
            let look = Expected::look(step, world.look(step.key));
            sent.push((look, self.send(Statement::Find, at(step.key).to_vec())));
        }
        if let Some(found) = known.compare(&mut sent).await {
            return Ok(Some(found));
        }
        for key in 0..2 {
            // The history cannot be queried in a failed transaction.
            if world.look(key).is_err() {
                break;
            }
            let rows = self.send(Statement::History, at(key).to_vec()).await?;
            let actual: String = rows[0].get(0);
            let history = compare::history(&world.key(key).history);
            if actual != history {
                return Ok(Some(format!(
                    "the history of key {key} is to be [{history}], and is [{actual}]"
                )));
            }
        }
        Ok(None)
    }

    fn send(&self, statement: Statement, arguments: Vec<Option<String>>) -> Sent<'_> {
        Box::pin(async move {
            let arguments: Vec<&(dyn ToSql + Sync)> = arguments
                .iter()
                .map(|argument| argument as &(dyn ToSql + Sync))
                .collect();
            self.client
                .query(&self.statements[&statement], &arguments)
                .await
        })
    }

    /// Returns one future for each statement of a step.
    fn start(&self, step: Step, at: &[Option<String>; 3], known: &Known) -> Vec<Sent<'_>> {
        let command = match step.call {
            Call::Start => "BEGIN",
            Call::StartRepeatableRead => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            Call::Savepoint => "SAVEPOINT s",
            Call::RollbackToSavepoint => "ROLLBACK TO s",
            Call::Commit => "COMMIT",
            Call::Rollback => "ROLLBACK",
            call => {
                return statements::of(call, step.number, at, known)
                    .into_iter()
                    .map(|(statement, arguments)| self.send(statement, arguments))
                    .collect();
            }
        };
        let sent = async move { self.client.batch_execute(command).await.map(|()| vec![]) };
        vec![Box::pin(sent)]
    }
}

/// Returns the number of parameters in a statement.
fn parameters(text: &str) -> usize {
    (1..=8)
        .rev()
        .find(|n| text.contains(&format!("${n}")))
        .unwrap_or_default()
}
