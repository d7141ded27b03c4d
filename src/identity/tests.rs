//! Tests of the validation and conversion of scopes, operations and request keys.

use super::*;
use crate::value::tests::text;

#[test]
fn the_limit_counts_bytes_and_not_characters() {
    let fits = text(&("é".repeat(127) + "e"));
    let too_long = text(&"é".repeat(128));
    assert!(check_name("request_key", Some(fits)).is_ok());
    let error = check_name("request_key", Some(too_long)).expect_err("too long");
    assert_eq!(
        error.report().message,
        "request_key is too long: 256 bytes, at most 255 are allowed"
    );
}

#[test]
fn an_operation_is_displayed_by_its_name() {
    assert_eq!(Operation::Debit.to_string(), "debit:v1");
    assert_eq!(Operation::Named(text("buy:v2")).to_string(), "buy:v2");
}

#[test]
fn an_operation_is_a_name_and_a_version() {
    for good in ["debit:v1", "a:v0", "0.x_y-z:v12"] {
        assert!(is_operation_name(good.as_bytes()), "{good}");
    }
    for bad in [
        "", "debit", "debit:v", "debit:1", "Debit:v1", ":v1", "-x:v1", "a b:v1", "a:v1 ", "a:b:v1",
        "a:v1x", "é:v1",
    ] {
        assert!(!is_operation_name(bad.as_bytes()), "{bad}");
    }
}

#[test]
fn built_in_operations_are_parsed() {
    let parse = |name| Operation::parse(Some(text(name)));
    assert_eq!(parse("debit:v1"), Ok(Operation::Debit));
    assert_eq!(parse("consume:v1"), Ok(Operation::Credit));
    assert_eq!(parse("accept:v1"), Ok(Operation::Message));
    assert_eq!(parse("debit:v2"), Ok(Operation::Named(text("debit:v2"))));
    assert!(!Operation::Named(text("debit:v2")).is_built_in());
    assert!(Operation::Debit.is_built_in());
}

#[test]
fn a_name_may_be_blank_but_not_empty() {
    assert!(check_name("request_key", Some(text(" "))).is_ok());
    assert!(check_name("request_key", Some(text(""))).is_err());
    assert!(check_name("request_key", None).is_err());
    assert!(check_scope("scope", Some(text(" "))).is_err());
}

const CREDIT_ID: [u8; 16] = [
    0x12, 0x3e, 0x45, 0x67, 0xe8, 0x9b, 0x12, 0xd3, 0xa4, 0x56, 0x42, 0x66, 0x14, 0x17, 0x40, 0,
];

#[test]
fn an_identity_is_converted_to_text() {
    let credit = Identity::Credit {
        subscriber: text("mailer"),
        message_id: &CREDIT_ID,
    };
    let identity = credit.to_owned();
    assert_eq!(identity.scope(), b"mailer");
    assert_eq!(identity.operation(), b"consume:v1");
    assert_eq!(
        identity.request_key(),
        b"123e4567-e89b-12d3-a456-426614174000"
    );
    let debit = Identity::Debit {
        account_id: -7,
        request_key: text("k"),
    };
    assert_eq!(debit.to_owned().scope(), b"-7");
    assert_eq!(debit.key().values().len(), 3);
    assert_eq!(credit.key().values().len(), 2);
}

#[test]
fn the_parts_of_an_identity_stay_separate() {
    let identity = |scope, request_key| {
        Identity::Request {
            scope: text(scope),
            operation: text("o:v1"),
            request_key: text(request_key),
        }
        .to_owned()
    };
    assert_ne!(identity("a", "bo:v1c"), identity("ao:v1b", "c"));
    assert_ne!(identity("", "s"), identity("s", ""));
}

#[test]
fn a_debit_scope_must_be_a_canonical_account_id() {
    assert_eq!(account_of_scope(text("-7")), Ok(-7));
    assert_eq!(scope_of_account(-7), b"-7");
    for bad in ["", "07", "+7", "7 ", "x", "9223372036854775808"] {
        assert!(account_of_scope(text(bad)).is_err(), "{bad}");
    }
}

#[test]
fn a_credit_key_must_be_a_canonical_uuid() {
    let uuid = "123e4567-E89B-12d3-a456-426614174000";
    assert_eq!(parse_credit_key(text(uuid)), Ok(CREDIT_ID));
    for bad in [
        "",
        "123e4567e89b12d3a456426614174000",
        "123e4567-e89b-12d3-a456-42661417400",
        "123e4567-e89b-12d3-a456-4266141740000",
        "{123e4567-e89b-12d3-a456-426614174000}",
        "-23e4567-e89b-12d3-a456-4266141740000",
        "x23e4567-e89b-12d3-a456-426614174000",
    ] {
        assert!(parse_credit_key(text(bad)).is_err(), "{bad}");
    }
}
