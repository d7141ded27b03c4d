//! Tests of row encoding and decoding, state transitions and replay verdicts.

#[pgrx::pg_schema]
mod tests {
    use crate::error::Error;
    use crate::identity::RecordTable;
    use crate::json::Difference;
    use crate::pg::numeric::tests::json_number;
    use crate::record::attempt::{AttemptSummary, RELEASED_LEASE};
    use crate::record::compare::StoredComparison;
    use crate::record::outcome::ReportedState;
    use crate::record::replay::{replay, ReplayVerdict};
    use crate::record::request::IncomingRequest;
    use crate::record::state::RecordState;
    use crate::record::{
        read, request_columns, result_columns, EffectOutput, Record, RecordResult, Refusal,
        StoredRequest,
    };
    use crate::value::tests::text;
    use crate::value::{Json, Value};
    use pgrx::prelude::*;
    use std::rc::Rc;

    const NUMBER: i64 = 1;

    fn body(request: Option<Json<'static>>) -> StoredRequest<'static> {
        StoredRequest::Body {
            request,
            comparison: None,
        }
    }

    fn result(state: RecordState, response: Option<Json<'static>>) -> RecordResult<'static> {
        RecordResult {
            state,
            output: EffectOutput {
                response,
                http_status: response.map(|_| 201),
                refusal: None,
            },
            completed_at: Some(9),
        }
    }

    /// Encodes a request and result as a row of `table`, and decodes the row again.
    fn stored(
        table: RecordTable,
        request: &StoredRequest<'static>,
        result: &RecordResult<'static>,
    ) -> Record<'static> {
        let attempt = match table {
            RecordTable::Requests => vec![Value::Null; 2],
            _ => vec![],
        };
        let row = [
            request_columns(table, request),
            result_columns(table, result),
            attempt,
            vec![Value::Timestamp(7)],
        ]
        .concat();
        read(table, &row).expect("a row that a call has written")
    }

    #[pg_test]
    fn every_state_is_read_as_it_was_written() {
        let request = body(Some(json_number(NUMBER)));
        for state in RecordState::ALL {
            let record = stored(RecordTable::Requests, &request, &result(state, None));
            assert_eq!(record.state, state);
            assert_eq!(record.request, request);
            assert_eq!(record.completed_at, Some(9));
        }
        let response = Some(json_number(NUMBER));
        let completed = result(RecordState::Completed, response);
        let record = stored(RecordTable::Requests, &request, &completed);
        assert_eq!(record.output, completed.output);
        let record = stored(RecordTable::Debits, &request, &completed);
        assert_eq!(
            (record.output.response, record.completed_at),
            (response, Some(7))
        );
        let debit = |request, response| {
            let state = RecordState::Completed;
            stored(RecordTable::Debits, request, &result(state, response)).state
        };
        assert_eq!(debit(&request, response), RecordState::Completed);
        assert_eq!(debit(&request, None), RecordState::Pending);
        assert_eq!(debit(&StoredRequest::NOTHING, None), RecordState::Abandoned);
        assert_eq!(debit(&StoredRequest::NOTHING, response), RecordState::Gone);
        let message = |amount| {
            let request = StoredRequest::Credit {
                account_id: 1,
                amount,
                message: None,
            };
            stored(RecordTable::Credits, &request, &RecordResult::PENDING).state
        };
        assert_eq!(message(Some(5)), RecordState::Completed);
        assert_eq!(
            message(None),
            RecordState::Completed,
            "an application's own row"
        );
        assert_eq!(message(Some(0)), RecordState::Gone);
        let accepted = |request: &StoredRequest<'static>| {
            let record = stored(RecordTable::Messages, request, &RecordResult::COMPLETED);
            (record.state, record.request)
        };
        for message in [None, response, Some(Json::null())] {
            for comparison in [None, response] {
                let request = StoredRequest::Message {
                    message,
                    comparison,
                };
                assert_eq!(accepted(&request), (RecordState::Completed, request));
            }
        }
        let abandoned = (RecordState::Abandoned, StoredRequest::NOTHING);
        assert_eq!(accepted(&StoredRequest::NOTHING), abandoned);
        assert_eq!(RecordResult::COMPLETED.state, RecordState::Completed);
        let gone = StoredRequest::Message {
            message: Some(Json::null()),
            comparison: Some(Json::null()),
        };
        assert_eq!(accepted(&gone), (RecordState::Gone, StoredRequest::NOTHING));
    }

    #[pg_test]
    fn a_refusal_is_read_as_it_was_written() {
        let refusal = Refusal {
            sqlstate: text("P0001"),
            message: Some(text("no")),
            detail: None,
            hint: Some(text("ask")),
        };
        let refused = RecordResult {
            output: EffectOutput {
                refusal: Some(refusal),
                ..EffectOutput::default()
            },
            ..result(RecordState::Refused, None)
        };
        let record = stored(RecordTable::Requests, &body(None), &refused);
        assert_eq!(record.output.refusal, Some(refusal));
    }

    #[pg_test]
    fn a_malformed_row_is_not_decoded() {
        for table in [
            RecordTable::Debits,
            RecordTable::Credits,
            RecordTable::Messages,
            RecordTable::Requests,
        ] {
            assert_eq!(read(table, &[]), None);
            assert_eq!(read(table, &[Value::Null; 4]), None);
            assert_eq!(read(table, &[Value::Null; 13]), None);
        }
    }

    #[pg_test]
    fn only_the_listed_state_transitions_are_allowed() {
        use RecordState::{Abandoned, Completed, Gone, Pending, Refused, Unknown};
        let allowed = [
            (Pending, Pending),
            (Pending, Completed),
            (Pending, Refused),
            (Pending, Unknown),
            (Pending, Abandoned),
            (Unknown, Pending),
            (Unknown, Completed),
            (Unknown, Refused),
            (Completed, Gone),
            (Refused, Gone),
            (Abandoned, Gone),
        ];
        for from in RecordState::ALL {
            for to in RecordState::ALL {
                let is_allowed = allowed.contains(&(from, to));
                assert_eq!(from.may_become(to), is_allowed, "{from:?} to {to:?}");
            }
        }
    }

    fn record(state: RecordState, attempt: Option<AttemptSummary>) -> Record<'static> {
        Record {
            state,
            request: body(Some(json_number(NUMBER))),
            output: EffectOutput::default(),
            attempt,
            created_at: 7,
            completed_at: None,
        }
    }

    fn incoming(number: i64) -> IncomingRequest<'static> {
        IncomingRequest::Body {
            request: json_number(number),
            identity: [b"s", b"o:v1", b"k"],
            contract: None,
        }
    }

    #[pg_test]
    fn a_finished_record_is_replayed() {
        for state in [RecordState::Completed, RecordState::Refused] {
            let record = record(state, None);
            let ReplayVerdict::Replay(outcome) = replay(&record, &incoming(NUMBER), 0) else {
                panic!("not replayed");
            };
            assert!(outcome.replayed);
            assert_eq!(outcome.state, ReportedState::Stored(state));
            let asked = replay(&record, &IncomingRequest::Nothing, 0);
            assert_eq!(asked, ReplayVerdict::Replay(outcome));
        }
    }

    #[pg_test]
    fn an_abandoned_or_purged_key_rejects_requests() {
        for (state, error) in [
            (RecordState::Abandoned, Error::Abandoned),
            (RecordState::Gone, Error::Gone),
        ] {
            let record = record(state, None);
            for number in [NUMBER, 2] {
                let verdict = replay(&record, &incoming(number), 0);
                assert_eq!(verdict.into_result(), Err(error_like(&error)));
            }
            let asked = replay(&record, &IncomingRequest::Nothing, 0);
            assert!(matches!(asked, ReplayVerdict::Replay(_)));
        }
    }

    fn error_like(error: &Error) -> Error {
        match error {
            Error::Abandoned => Error::Abandoned,
            _ => Error::Gone,
        }
    }

    #[pg_test]
    fn a_pending_record_belongs_to_this_transaction_or_an_attempt() {
        let attempt = |lease_until| {
            Some(AttemptSummary {
                number: 1,
                lease_until,
            })
        };
        let verdict = |state, attempt| replay(&record(state, attempt), &incoming(NUMBER), 100);
        assert_eq!(
            verdict(RecordState::Pending, None),
            ReplayVerdict::OwnEffect
        );
        let live = verdict(RecordState::Pending, attempt(Some(101)));
        assert_eq!(live, ReplayVerdict::InProgress);
        for lease_until in [Some(100), None] {
            let expired = verdict(RecordState::Pending, attempt(lease_until));
            assert_eq!(expired, ReplayVerdict::Unsettled, "{lease_until:?}");
        }
        let released = verdict(RecordState::Pending, attempt(Some(RELEASED_LEASE)));
        assert_eq!(released, ReplayVerdict::Unsettled);
        let unknown = verdict(RecordState::Unknown, attempt(Some(101)));
        assert_eq!(unknown, ReplayVerdict::Unsettled);
    }

    #[pg_test]
    fn a_message_is_compared_by_column_and_by_path() {
        let stored = |amount, message| StoredRequest::Credit {
            account_id: 1,
            amount,
            message,
        };
        let incoming = |account_id, amount, message| IncomingRequest::Credit {
            account_id,
            amount,
            message,
        };
        let differs = |incoming: IncomingRequest<'static>, stored: &StoredRequest<'static>| {
            StoredComparison::new(stored).mismatch(&incoming) != Ok(None)
        };
        let whole = stored(Some(5), Some(json_number(1)));
        assert!(!differs(incoming(1, 5, Some(json_number(1))), &whole));
        assert!(differs(incoming(2, 5, Some(json_number(1))), &whole));
        assert!(differs(incoming(1, 6, Some(json_number(1))), &whole));
        assert!(differs(incoming(1, 5, None), &whole));
        assert!(!differs(incoming(1, 5, None), &stored(Some(5), None)));
        let own = stored(None, None);
        assert!(!differs(incoming(1, 6, Some(json_number(1))), &own));
        assert!(differs(incoming(2, 6, None), &own));
        assert!(
            differs(incoming(1, 5, None), &body(None)),
            "another table's"
        );
    }

    #[pg_test]
    fn an_accepted_message_is_compared_with_or_without_content() {
        let stored = |message| StoredRequest::Message {
            message,
            comparison: None,
        };
        let differs = |message, stored: &StoredRequest<'static>| {
            let incoming = IncomingRequest::Message {
                message,
                identity: [b"s", b"accept:v1", b"m"],
                contract: Rc::default(),
            };
            let stored = StoredComparison::new(stored);
            let differs = stored.mismatch(&incoming) != Ok(None);
            assert_eq!(stored.differs_from(&incoming), Ok(differs));
            differs
        };
        let one = Some(json_number(1));
        assert!(!differs(one, &stored(one)));
        assert!(!differs(None, &stored(None)));
        assert!(differs(one, &stored(None)));
        assert!(differs(None, &stored(one)));
        assert!(differs(None, &stored(Some(Json::null()))));
        let lacking = StoredComparison::new(&stored(None)).mismatch(&IncomingRequest::Message {
            message: Some(Json::null()),
            identity: [b"s", b"accept:v1", b"m"],
            contract: Rc::default(),
        });
        assert_eq!(lacking, Ok(Some(vec![Difference::column("message")])));
        assert!(differs(one, &body(one)), "another table's");
    }
}
