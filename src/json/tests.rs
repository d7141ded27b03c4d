//! Tests of [`View`], and helpers for the other tests in the `json` module.

use crate::json::defaults::has_wildcard;
use crate::json::path::{Path, Paths};
use crate::json::structures::serialize;
use crate::json::view::{Defaults, View};
use crate::pg::jsonb::{Node, OwnedJson};
use serde_json::{Value, json};

/// Leaks the value, so that tests need not keep it alive.
fn leak(json: OwnedJson) -> Node<'static> {
    Box::leak(Box::new(json)).node()
}

pub fn parse(text: &str) -> Node<'static> {
    let value: Value = serde_json::from_str(text).expect("JSON");
    // Wrap the value in an array, because `serialize` omits top-level null members.
    let array = leak(serialize(&json!([value])));
    array.children().next().expect("an element").1
}

/// Builds `leaf` wrapped in `levels` nested arrays, or in nested objects if `key` is given.
pub fn nested(levels: usize, key: Option<&str>, leaf: &str) -> Node<'static> {
    leak(OwnedJson::build(|writer| {
        for _ in 0..levels {
            match key {
                Some(key) => writer.begin_object([key.as_bytes()].into_iter()),
                None => writer.begin_array(1),
            }
        }
        writer.value(parse(leaf));
        (0..levels).for_each(|_| writer.end());
    }))
}

fn equals_text(value: Node<'_>, expected: &str) -> bool {
    View::new(value).equals(&View::new(parse(expected)))
}

fn paths(texts: &[&str]) -> Paths {
    let parsed = texts.iter().map(|text| Path::parse(text).expect("a path"));
    parsed.collect::<Vec<_>>().into()
}

fn remove_paths(pointers: &[&str], json: &str) -> Node<'static> {
    leak(View::without(parse(json), &paths(pointers)).to_json())
}

fn omit_defaults(request: &str, defaults: &str) -> Node<'static> {
    let view = View::new(parse(request)).with_defaults(Defaults::Omit(parse(defaults)));
    leak(view.to_json())
}

#[test]
fn only_the_target_of_a_path_is_removed() {
    let paths = ["/a/b", "/l/1", "/nowhere/at/all", "/l/9", "/l/00", "/l/+2"];
    let rest = remove_paths(&paths, r#"{"a":{"b":1,"c":2},"l":[1,2,3]}"#);
    assert!(equals_text(rest, r#"{"a":{"c":2},"l":[1,null,3]}"#));
}

#[test]
fn a_view_that_omits_a_path_differs_from_the_whole_value() {
    let (value, ignored) = (parse(r#"{"a": 1}"#), paths(&["/a"]));
    assert!(!View::without(value, &ignored).equals(&View::new(value)));
}

#[test]
fn redaction_leaves_other_values_unchanged() {
    let value = parse(r#"{"l":[{"t":1,"n":1.50},{"t":[2]},{}],"n":100.00}"#);
    let expected = r#"{"l":[{"t":"[redacted]","n":1.50},{"t":"[redacted]"},{}],"n":100.00}"#;
    let redacted = View::redacted(value, &paths(&["/l/*/t"])).to_json();
    assert_eq!(redacted, OwnedJson::copy(parse(expected)));
}

#[test]
fn a_star_matches_every_element() {
    for (path, input, expected) in [
        (
            "/l/*/t",
            r#"{"l":[{"t":1,"u":2},{"t":3},4,{}]}"#,
            r#"{"l":[{"u":2},{},4,{}]}"#,
        ),
        ("/l/*", r#"{"l":[1,{"t":3}]}"#, r#"{"l":[null,null]}"#),
        ("/*/t", r#"[{"t":1},{"t":2,"u":3}]"#, r#"[{},{"u":3}]"#),
        ("/*/*", "[[1,2],[],[3],4]", "[[null,null],[],[null],4]"),
        (
            "/a/*/b/*/c",
            r#"{"a":[{"b":[{"c":1}]},{"b":[{"c":2},{"d":3}]}]}"#,
            r#"{"a":[{"b":[{}]},{"b":[{},{"d":3}]}]}"#,
        ),
        (
            "/l/*/0",
            r#"{"l":[[1,2],{"0":1}]}"#,
            r#"{"l":[[null,2],{}]}"#,
        ),
        // In an object, `*` matches only the member named `*`.
        (
            "/l/*/t",
            r#"{"l":{"*":{"t":1},"x":{"t":1}}}"#,
            r#"{"l":{"*":{},"x":{"t":1}}}"#,
        ),
        ("/l/*", r#"{"l":"*"}"#, r#"{"l":"*"}"#),
        ("/l/*", r#"{"l":[]}"#, r#"{"l":[]}"#),
    ] {
        let actual = remove_paths(&[path], input);
        assert!(equals_text(actual, expected), "{path} of {input}");
    }
}

#[test]
fn equality_ignores_member_order_and_numeric_scale() {
    let equal = |a: &str, b| equals_text(parse(a), b);
    assert!(equal(r#"{"a":[1,{}],"b":""}"#, r#"{"b":"","a":[1,{}]}"#));
    assert!(equal("[1.50,-0.0,1e4]", "[1.5,0,10000.0]"));
    for (a, b) in [
        ("1", "-1"),
        ("1", "10000"),
        ("1", "1.0001"),
        ("[1]", "[1,1]"),
        ("{}", "[]"),
        ("[[]]", "[[[]]]"),
        (r#"{"a":1}"#, r#"{"b":1}"#),
        (r#"{"a":1}"#, r#"{"a":1,"b":1}"#),
        ("1", "\"1\""),
    ] {
        assert!(!equal(a, b) && !equal(b, a), "{a} {b}");
    }
}

#[test]
fn members_equal_to_their_default_are_omitted_at_any_depth() {
    let defaults = r#"{"a":{"b":1,"c":[1,{}]},"e":{},"n":7}"#;
    for equal in [
        "{}",
        r#"{"a":{}}"#,
        r#"{"a":{"b":1}}"#,
        r#"{"a":{"c":[1,{}]},"n":7,"e":{}}"#,
    ] {
        let actual = omit_defaults(equal, defaults);
        assert!(equals_text(actual, "{}"), "{equal}");
    }
    for other in [
        r#"{"a":null}"#,
        r#"{"a":{"b":2}}"#,
        r#"{"a":{"c":[{},1]}}"#,
        r#"{"e":{"x":1}}"#,
        r#"{"e":[]}"#,
        "[]",
    ] {
        let actual = omit_defaults(other, defaults);
        assert!(equals_text(actual, other), "{other}");
    }
}

#[test]
fn wildcard_defaults_apply_only_to_existing_elements() {
    let defaults = r#"{"l":{"*":{"q":1,"m":{"*":{"z":0}}}}}"#;
    for (request, stored) in [
        (
            r#"{"l":[{"q":1},{"q":2},{},3,[]]}"#,
            r#"{"l":[{},{"q":2},{},3,[]]}"#,
        ),
        (r#"{"l":[{"m":[{"z":0},{}]}]}"#, r#"{"l":[{"m":[{},{}]}]}"#),
        (r#"{"l":{"*":{"q":1},"q":1}}"#, r#"{"l":{"*":{},"q":1}}"#),
        (r#"{"l":{}}"#, r#"{"l":{}}"#),
        (r#"{"l":[]}"#, r#"{"l":[]}"#),
        ("{}", "{}"),
        (r#"[{"q":1}]"#, r#"[{"q":1}]"#),
    ] {
        let actual = omit_defaults(request, defaults);
        assert!(equals_text(actual, stored), "{request}");
    }
    let actual = omit_defaults(r#"[{"q":1}]"#, r#"{"*":{"q":1}}"#);
    assert!(equals_text(actual, "[{}]"));
    // `l` has a default for its member `a` as well as for `*`. A missing `l` therefore means `{"a":1}`, and an `l` with
    // that value is omitted entirely.
    let actual = omit_defaults(r#"{"l":{"a":1}}"#, r#"{"l":{"*":{},"a":1}}"#);
    assert!(equals_text(actual, "{}"));
}

#[test]
fn a_star_inside_a_default_array_is_not_a_wildcard() {
    assert!(!has_wildcard(parse(r#"{"l":[{"*":{}}]}"#)));
    assert!(has_wildcard(parse(r#"{"l":{"m":{"*":{}}}}"#)));
}

#[test]
fn defaults_are_added_at_any_depth() {
    let defaults = parse(r#"{"a":{"b":9,"c":[1,{"d":2}]},"n":7,"z":0}"#);
    let view = View::new(parse(r#"{"a":{"b":1},"n":null}"#)).with_defaults(Defaults::Add(defaults));
    let expected = r#"{"a":{"b":1,"c":[1,{"d":2}]},"n":null,"z":0}"#;
    assert!(equals_text(view.to_json().node(), expected));
}

#[test]
fn deep_defaults_do_not_overflow_the_stack() {
    let defaults = nested(50_000, Some("a"), "1");
    let view = View::new(defaults).with_defaults(Defaults::Omit(defaults));
    assert!(equals_text(view.to_json().node(), "{}"));
}
