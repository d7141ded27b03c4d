//! `run_once` and `run_sql_once`: run a caller's effect once per key.

use crate::error::{Error, Result};
use crate::identity;
use crate::once::outcome_row::to_datum;
use crate::once::{KeyedCall, OnceResult, arguments, once};
use crate::pg::call::FunctionCall;
use crate::pg::commands::{self, InvalidCommand};
use crate::pg::effects::{EffectFunction, EffectSignature, UnsuitableEffect};
use crate::record::Outcome;
use crate::request::effect::UserEffect;
use crate::value::{Json, Text};
use pgrx::pg_sys::{Datum, Oid};

sql_functions! {
    idempotency_run_once_0_1(Text, Text, Text, Jsonb, Procedure, Int, Interval) = run_once;
    idempotency_run_sql_once_0_1(Text, Text, Text, Jsonb, Text, Int, Interval) = run_sql_once;
}

struct Arguments<'a> {
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    request: Option<Json<'a>>,
    http_status: Option<i32>,
    wait_timeout: Option<i128>,
}

/// Runs the function `effect` once per key, with `request` as its argument. A retry replays the stored outcome.
#[allow(clippy::too_many_arguments)]
fn run_once<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    request: Option<Json<'a>>,
    effect: Option<Oid>,
    http_status: Option<i32>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let effect = identity::require("effect", effect)?;
    let args = Arguments {
        scope,
        operation,
        request_key,
        request,
        http_status,
        wait_timeout,
    };
    run(call, &args, |request| {
        let function =
            EffectFunction::lookup(effect, EffectSignature::Single).map_err(effect_error)?;
        Ok(function.prepare(call.memory()).run(call.memory(), request))
    })
}

/// Like [`run_once`], but the effect is the SQL statement `command`.
#[allow(clippy::too_many_arguments)]
fn run_sql_once<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    request: Option<Json<'a>>,
    command: Option<Text<'a>>,
    http_status: Option<i32>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let command = identity::require("command", command)?;
    let args = Arguments {
        scope,
        operation,
        request_key,
        request,
        http_status,
        wait_timeout,
    };
    run(call, &args, |request| {
        commands::command(call.memory(), command.bytes(), request).map_err(command_error)
    })
}

/// Implements `run_once` and `run_sql_once`, which differ only in `run_effect`.
fn run<'a>(
    call: &FunctionCall<'a>,
    args: &Arguments<'a>,
    run_effect: impl Fn(Json<'a>) -> Result<Json<'a>>,
) -> Result<Datum> {
    let http_status = arguments::check_http_status(args.http_status)?;
    let checked = arguments::open_request(call, args.scope, args.operation, args.request_key)?;
    checked.reject_built_in()?;
    let request = identity::require("request", args.request)?;
    let effect = UserEffect {
        checked: &checked,
        http_status,
        run: &|| run_effect(request),
    };
    if checked.request_key.is_none() {
        let outcome = effect.run_without_key(request)?;
        return Ok(to_datum(call, &outcome, &checked.contract));
    }
    let deadline = arguments::deadline_for(&checked.contract, args.wait_timeout)?;
    let keyed_call = KeyedCall::new(&checked, checked.incoming(request), deadline)?;
    let outcome = match once(&checked.store, &keyed_call, &effect)? {
        OnceResult::Performed {
            returned,
            created_at,
        } => Outcome {
            created_at,
            ..returned
        },
        OnceResult::Replayed(outcome) => outcome,
    };
    Ok(to_datum(call, &outcome, &checked.contract))
}

fn effect_error(unsuitable: UnsuitableEffect) -> Error {
    match unsuitable {
        UnsuitableEffect::Missing => Error::NoEffect,
        UnsuitableEffect::WrongSignature => Error::UnsuitableEffect,
    }
}

fn command_error(invalid: InvalidCommand) -> Error {
    match invalid {
        InvalidCommand::NotOneStatement(statements) => Error::several_commands(statements),
        InvalidCommand::Control => Error::UnsuitableCommand,
    }
}
