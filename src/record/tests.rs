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
    use crate::record::replay::{ReplayVerdict, replay};
    use crate::record::request::IncomingRequest;
    use crate::record::state::RecordState;
    use crate::record::{
        EffectOutput, Record, RecordResult, Refusal, StoredRequest, read, request_columns,
        result_columns,
    };
    use crate::value::tests::text;
    use crate::value::{Json, Value};
    use pgrx::prelude::*;
    use std::rc::Rc;

    /// The JSON number that the tests store as a request.
    const NUMBER: i64 = 1;

    fn stored_body(request: Option<Json<'static>>) -> StoredRequest<'static> {
        StoredRequest::Body {
            request,
            comparison: None,
        }
    }

    fn new_result(state: RecordState, response: Option<Json<'static>>) -> RecordResult<'static> {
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

    /// Encodes a request and result as a row of `table` that was created at time 7, and decodes the row again.
    fn round_trip(
        table: RecordTable,
        request: &StoredRequest<'static>,
        result: &RecordResult<'static>,
    ) -> Record<'static> {
        let attempt_columns = match table {
            RecordTable::Requests => vec![Value::Null; 2],
            _ => vec![],
        };
        let row = [
            request_columns(table, request),
            result_columns(table, result),
            attempt_columns,
            vec![Value::Timestamp(7)],
        ]
        .concat();
        read(table, &row).expect("a row that a call has written")
    }

    #[pg_test]
    fn every_state_is_read_as_it_was_written() {
        let request = stored_body(Some(json_number(NUMBER)));
        for state in RecordState::ALL {
            let record = round_trip(RecordTable::Requests, &request, &new_result(state, None));
            assert_eq!(record.state, state);
            assert_eq!(record.request, request);
            assert_eq!(record.completed_at, Some(9));
        }
        let response = Some(json_number(NUMBER));
        let completed = new_result(RecordState::Completed, response);
        let record = round_trip(RecordTable::Requests, &request, &completed);
        assert_eq!(record.output, completed.output);
        let record = round_trip(RecordTable::Debits, &request, &completed);
        assert_eq!(
            (record.output.response, record.completed_at),
            (response, Some(7))
        );
        // A debit's row has no state column, so its state depends only on whether it has a request and a response.
        let no_request = StoredRequest::NOTHING;
        let debit_state = |request, response| {
            let state = RecordState::Completed;
            round_trip(RecordTable::Debits, request, &new_result(state, response)).state
        };
        assert_eq!(debit_state(&request, response), RecordState::Completed);
        assert_eq!(debit_state(&request, None), RecordState::Pending);
        assert_eq!(debit_state(&no_request, None), RecordState::Abandoned);
        assert_eq!(debit_state(&no_request, response), RecordState::Gone);
    }

    #[pg_test]
    fn a_credit_is_completed_unless_its_amount_is_zero() {
        let state = |amount| {
            let request = StoredRequest::Credit {
                account_id: 1,
                amount,
                message: None,
            };
            round_trip(RecordTable::Credits, &request, &RecordResult::PENDING).state
        };
        assert_eq!(state(Some(5)), RecordState::Completed);
        // Only a row that the application has inserted has no amount.
        assert_eq!(state(None), RecordState::Completed);
        assert_eq!(state(Some(0)), RecordState::Gone);
    }

    #[pg_test]
    fn a_message_is_read_as_completed_abandoned_or_gone() {
        let content = Some(json_number(NUMBER));
        let read_back = |request: &StoredRequest<'static>| {
            let record = round_trip(RecordTable::Messages, request, &RecordResult::COMPLETED);
            (record.state, record.request)
        };
        for message in [None, content, Some(Json::null())] {
            for comparison in [None, content] {
                let request = StoredRequest::Message {
                    message,
                    comparison,
                };
                assert_eq!(read_back(&request), (RecordState::Completed, request));
            }
        }
        let abandoned = (RecordState::Abandoned, StoredRequest::NOTHING);
        assert_eq!(read_back(&StoredRequest::NOTHING), abandoned);
        assert_eq!(RecordResult::COMPLETED.state, RecordState::Completed);
        let gone = StoredRequest::Message {
            message: Some(Json::null()),
            comparison: Some(Json::null()),
        };
        let tombstone = (RecordState::Gone, StoredRequest::NOTHING);
        assert_eq!(read_back(&gone), tombstone);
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
            ..new_result(RecordState::Refused, None)
        };
        let record = round_trip(RecordTable::Requests, &stored_body(None), &refused);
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

    fn new_record(state: RecordState, attempt: Option<AttemptSummary>) -> Record<'static> {
        Record {
            state,
            request: stored_body(Some(json_number(NUMBER))),
            output: EffectOutput::default(),
            attempt,
            created_at: 7,
            completed_at: None,
        }
    }

    fn incoming_body(number: i64) -> IncomingRequest<'static> {
        IncomingRequest::Body {
            request: json_number(number),
            identity: [b"s", b"o:v1", b"k"],
            contract: None,
        }
    }

    #[pg_test]
    fn a_finished_record_is_replayed() {
        for state in [RecordState::Completed, RecordState::Refused] {
            let record = new_record(state, None);
            let ReplayVerdict::Replay(outcome) = replay(&record, &incoming_body(NUMBER), 0) else {
                panic!("not replayed");
            };
            assert!(outcome.replayed);
            assert_eq!(outcome.state, ReportedState::Stored(state));
            let without_request = replay(&record, &IncomingRequest::Nothing, 0);
            assert_eq!(without_request, ReplayVerdict::Replay(outcome));
        }
    }

    #[pg_test]
    fn an_abandoned_or_purged_key_rejects_requests() {
        for (state, error) in [
            (RecordState::Abandoned, Error::Abandoned),
            (RecordState::Gone, Error::Gone),
        ] {
            let record = new_record(state, None);
            for number in [NUMBER, NUMBER + 1] {
                let verdict = replay(&record, &incoming_body(number), 0);
                assert_eq!(verdict.into_result().as_ref(), Err(&error));
            }
            let without_request = replay(&record, &IncomingRequest::Nothing, 0);
            assert!(matches!(without_request, ReplayVerdict::Replay(_)));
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
        let now = 100;
        let verdict =
            |state, attempt| replay(&new_record(state, attempt), &incoming_body(NUMBER), now);
        let reserved = verdict(RecordState::Pending, None);
        assert_eq!(reserved, ReplayVerdict::OwnEffect);
        let live = verdict(RecordState::Pending, attempt(Some(now + 1)));
        assert_eq!(live, ReplayVerdict::InProgress);
        for lease_until in [Some(now), None] {
            let expired = verdict(RecordState::Pending, attempt(lease_until));
            assert_eq!(expired, ReplayVerdict::UnfinishedAttempt, "{lease_until:?}");
        }
        let released = verdict(RecordState::Pending, attempt(Some(RELEASED_LEASE)));
        assert_eq!(released, ReplayVerdict::UnfinishedAttempt);
        let unknown = verdict(RecordState::Unknown, attempt(Some(now + 1)));
        assert_eq!(unknown, ReplayVerdict::UnfinishedAttempt);
    }

    #[pg_test]
    fn a_credit_is_compared_by_account_amount_and_message() {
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
        let credit = stored(Some(5), Some(json_number(1)));
        assert!(!differs(incoming(1, 5, Some(json_number(1))), &credit));
        assert!(differs(incoming(2, 5, Some(json_number(1))), &credit));
        assert!(differs(incoming(1, 6, Some(json_number(1))), &credit));
        assert!(differs(incoming(1, 5, None), &credit));
        assert!(!differs(incoming(1, 5, None), &stored(Some(5), None)));
        // A row without an amount, which the application inserted itself, is compared only by its account.
        let no_amount = stored(None, None);
        assert!(!differs(incoming(1, 6, Some(json_number(1))), &no_amount));
        assert!(differs(incoming(2, 6, None), &no_amount));
        assert!(differs(incoming(1, 5, None), &stored_body(None)));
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
        let content = Some(json_number(1));
        assert!(!differs(content, &stored(content)));
        assert!(!differs(None, &stored(None)));
        assert!(differs(content, &stored(None)));
        assert!(differs(None, &stored(content)));
        assert!(differs(None, &stored(Some(Json::null()))));
        let mismatch = StoredComparison::new(&stored(None)).mismatch(&IncomingRequest::Message {
            message: Some(Json::null()),
            identity: [b"s", b"accept:v1", b"m"],
            contract: Rc::default(),
        });
        assert_eq!(mismatch, Ok(Some(vec![Difference::column("message")])));
        assert!(differs(content, &stored_body(content)));
    }
}
