//! Checks whether a request matches a record. A match under either the comparison rules stored in the record or those
//! of the current contract is sufficient. Loosening a contract therefore also admits retries that were rejected before.

use crate::json::comparison_rules::{Comparison, ComparisonColumn, ComparisonRules};
use crate::json::differences::{Difference, differences};
use crate::json::digest;
use crate::json::path::Path;
use crate::json::structures::deserialize;
use crate::json::view::View;
use crate::pg::jsonb::Node;
use core::cell::OnceCell;

/// A record's parsed `comparison` column: its rules, and the request's digest if it has one.
#[derive(Debug, Default)]
pub struct RecordedComparison {
    comparison: Comparison,
    digest: Option<String>,
    /// The scope that was hashed into the digest, if `rename_subscriber` has since changed the record's scope.
    digest_scope: Option<String>,
    stores_nothing: bool,
}

impl RecordedComparison {
    /// Parses a column that [`Comparison::to_column`] wrote. Returns `None` if it is malformed or has an unknown
    /// version.
    pub fn read(column: Node<'_>) -> Option<Self> {
        let ComparisonColumn {
            version,
            ignored,
            digest,
            digest_scope,
            nothing,
        } = deserialize(column).ok()?;
        let rules = ComparisonRules::from_version(version)?;
        let parse_path = match rules {
            ComparisonRules::V1 => Path::parse_literally,
            ComparisonRules::V2 => Path::parse,
        };
        let texts = ignored.iter().flatten();
        let paths: Vec<_> = texts.filter_map(|text| parse_path(text)).collect();
        Some(RecordedComparison {
            comparison: Comparison::with_rules(rules, paths.into(), column.member(b"defaults")),
            digest,
            digest_scope,
            stores_nothing: nothing.is_some(),
        })
    }

    /// Whether the record stores neither a request nor a digest, so that every request matches.
    pub fn matches_any_request(&self) -> bool {
        self.stores_nothing
    }

    /// Whether `incoming` hashes to `digest` under the record's rules. `identity` is the scope, operation and request
    /// key, in that order.
    fn has_digest(&self, digest: &str, incoming: Node<'_>, identity: &[&[u8]]) -> bool {
        let mut identity = identity.to_vec();
        // If the scope has been renamed, hash its original name, as the first call did.
        if let (Some(scope), Some(original)) = (identity.first_mut(), &self.digest_scope) {
            *scope = original.as_bytes();
        }
        digest::compute(self.comparison.normalize(incoming), &identity) == digest
    }
}

/// A record's request, ready to be compared with any number of incoming requests.
pub struct RecordedRequest<'a> {
    record: RecordedComparison,
    /// The request, if it is stored whole.
    whole: Option<Node<'a>>,
    /// The current contract's rules, merged with the record's. Computed only if a request does not match under the
    /// record's own rules.
    merged: OnceCell<Comparison>,
}

impl<'a> RecordedRequest<'a> {
    /// Prepares a record for comparison. `request` is the value of its `request` column.
    pub fn new(record: RecordedComparison, request: Option<Node<'a>>) -> Self {
        let is_whole = record.digest.is_none() && !record.stores_nothing;
        RecordedRequest {
            whole: request.filter(|_| is_whole),
            record,
            merged: OnceCell::new(),
        }
    }

    /// Whether `incoming` matches the record, in time proportional to the size of `incoming`. `identity` is the scope,
    /// operation and request key, in that order. `current` holds the current contract's rules; they are cached, so
    /// every call must pass the same value.
    pub fn matches(
        &self,
        incoming: Node<'_>,
        identity: &[&[u8]],
        current: Option<&Comparison>,
    ) -> bool {
        if self.record.stores_nothing {
            return true;
        }
        if let Some(digest) = &self.record.digest {
            return self.record.has_digest(digest, incoming, identity);
        }
        // If the record unexpectedly lacks its request, `views` yields nothing, so no request matches.
        self.views(incoming, current)
            .any(|(stored, incoming)| stored.equals(&incoming))
    }

    /// Returns the differing paths under the record's rules or the current ones, whichever gives fewer. The result is
    /// empty unless the whole request is stored.
    pub fn differences(&self, incoming: Node<'_>, current: Option<&Comparison>) -> Vec<Difference> {
        self.views(incoming, current)
            .map(|(stored, incoming)| differences("", stored, incoming))
            .min_by_key(Vec::len)
            .unwrap_or_default()
    }

    /// Yields up to two pairs of the stored and the incoming request. The first pair is normalized by the record's
    /// rules. The second is normalized by the current contract's rules, if it has any and they differ from the
    /// record's. Yields nothing unless the record stores the whole request.
    fn views<'r>(
        &'r self,
        incoming: Node<'r>,
        current: Option<&'r Comparison>,
    ) -> impl Iterator<Item = (View<'r>, View<'r>)> {
        let (recorded, whole, merged) = (&self.record.comparison, self.whole, &self.merged);
        // The iterator is lazy, so the rules are merged only if the caller asks for the second pair.
        let current = current
            .into_iter()
            .filter(move |current| !current.is_plain() && *current != recorded)
            .map(|current| merged.get_or_init(|| current.merged_with(recorded)));
        core::iter::once(recorded)
            .chain(current)
            .map_while(move |rules| Some((rules.normalize(whole?), rules.normalize(incoming))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::StorageMode::{Digest, Redacted, Whole};
    use crate::json::storage::StorageMode;
    use crate::json::structures::with_member;
    use crate::json::tests::parse;
    use crate::pg::jsonb::OwnedJson;

    fn comparison(ignored: &[&str], defaults: Option<&str>) -> Comparison {
        let paths = ignored.iter().filter_map(|path| Path::parse(path));
        Comparison::new(paths.collect::<Vec<_>>().into(), defaults.map(parse))
    }

    fn read_column(column: OwnedJson) -> Option<RecordedComparison> {
        RecordedComparison::read(column.node())
    }

    /// Whether `incoming` matches a record of the request `first`, which was stored with `comparison` and `mode`.
    fn matches(comparison: &Comparison, mode: StorageMode, first: &str, incoming: &str) -> bool {
        let request = parse(first);
        let identity: [&[u8]; 1] = [b"k"];
        let stored = (mode == Whole).then_some(request);
        let record = comparison
            .to_column(mode, request, &identity)
            .map_or_else(RecordedComparison::default, |column| {
                read_column(column).expect("a known version")
            });
        RecordedRequest::new(record, stored).matches(parse(incoming), &identity, None)
    }

    #[test]
    fn every_storage_mode_except_nothing_detects_a_mismatch() {
        let plain = comparison(&[], None);
        for mode in [Whole, Redacted, Digest] {
            let request = r#"{"secret":"x","n":1}"#;
            let accepts = |incoming: &str| matches(&plain, mode, request, incoming);
            assert!(accepts(r#"{"n":1,"secret":"x"}"#), "{mode:?}");
            assert!(!accepts(r#"{"n":2,"secret":"x"}"#), "{mode:?}");
            assert!(!accepts(r#"{"n":1,"secret":"y"}"#), "{mode:?}");
            assert!(!accepts(r#"{"n":1}"#), "{mode:?}");
        }
        assert!(matches(&plain, StorageMode::Nothing, "1", "2"));
    }

    #[test]
    fn a_record_that_stores_nothing_matches_any_request() {
        for (mode, matches_any_request) in [(Digest, false), (StorageMode::Nothing, true)] {
            let column = Comparison::default().to_column(mode, parse("{}"), &[b"s"]);
            let recorded = column.and_then(read_column);
            let actual = recorded.map(|recorded| recorded.matches_any_request());
            assert_eq!(actual, Some(matches_any_request));
        }
    }

    #[test]
    fn ignored_paths_and_defaults_cause_no_mismatch() {
        let lenient = comparison(&["/trace"], Some(r#"{"currency":"EUR","o":{"x":1}}"#));
        for mode in [Whole, Digest] {
            let request = r#"{"n":1,"trace":"a","o":{}}"#;
            let accepts = |incoming: &str| matches(&lenient, mode, request, incoming);
            assert!(accepts(r#"{"n":1,"currency":"EUR","o":{"x":1}}"#));
            assert!(accepts(r#"{"n":1,"trace":"b","o":{}}"#));
            assert!(!accepts(r#"{"n":1,"currency":"USD","o":{}}"#));
        }
    }

    #[test]
    fn a_wildcard_applies_to_every_array_element() {
        let lenient = comparison(&["/l/*/t"], Some(r#"{"l":{"*":{"q":1}}}"#));
        for mode in [Whole, Redacted, Digest] {
            let request = r#"{"l":[{"t":1,"n":1},{"t":2,"q":1}]}"#;
            for equal in [
                r#"{"l":[{"n":1},{}]}"#,
                r#"{"l":[{"t":9,"n":1,"q":1},{"t":8,"q":1}]}"#,
            ] {
                assert!(matches(&lenient, mode, request, equal), "{mode:?} {equal}");
                assert!(matches(&lenient, mode, equal, request), "{mode:?} {equal}");
            }
            for other in [
                r#"{"l":[{"n":2},{}]}"#,
                r#"{"l":[{"n":1},{"q":2}]}"#,
                r#"{"l":[{"n":1}]}"#,
                r#"{"l":[]}"#,
                "{}",
            ] {
                assert!(!matches(&lenient, mode, request, other), "{mode:?} {other}");
                assert!(!matches(&lenient, mode, other, request), "{mode:?} {other}");
            }
        }
    }

    #[test]
    fn a_record_is_compared_by_its_stored_rules_version() {
        let version = |comparison: &Comparison| {
            let column = comparison.to_column(Whole, parse("{}"), &[])?;
            let column: ComparisonColumn = deserialize(column.node()).expect("a column");
            Some(column.version)
        };
        assert_eq!(version(&comparison(&["/l/0"], None)), Some(1));
        assert_eq!(version(&comparison(&["/l/*"], None)), Some(2));
        let with_wildcard = comparison(&[], Some(r#"{"*":{}}"#));
        assert_eq!(version(&with_wildcard), Some(2));
        let equal = |record: &str, incoming: &str| {
            let record = RecordedComparison::read(parse(record)).expect("a known version");
            let stored = parse(r#"{"l":[1],"*":1}"#);
            RecordedRequest::new(record, Some(stored)).matches(parse(incoming), &[], None)
        };
        // `*` is an ordinary key in version 1. In version 2 it is a wildcard, and never supplies a missing member.
        let incoming = r#"{"l":[2],"*":2}"#;
        assert!(!equal(r#"{"version":1,"ignored":["/l/*","/*"]}"#, incoming));
        assert!(equal(r#"{"version":2,"ignored":["/l/*","/*"]}"#, incoming));
        let incoming = r#"{"l":[1]}"#;
        assert!(equal(r#"{"version":1,"defaults":{"*":1}}"#, incoming));
        assert!(!equal(r#"{"version":2,"defaults":{"*":1}}"#, incoming));
        for unknown in [r#"{"version":3}"#, "{}", r#"{"version":"1"}"#] {
            assert!(RecordedComparison::read(parse(unknown)).is_none());
        }
    }

    #[test]
    fn a_digest_still_matches_after_its_scope_is_renamed() {
        let comparison = Comparison::default();
        let record = comparison.to_column(Digest, parse("1"), &[b"old", b"k"]);
        let mut record = record.expect("a digest");
        let matches = |record: &OwnedJson| {
            let record = read_column(record.clone()).expect("a known version");
            RecordedRequest::new(record, None).matches(parse("1"), &[b"new", b"k"], None)
        };
        assert!(!matches(&record));
        record = with_member(&record, "digest_scope", parse("\"old\""));
        assert!(matches(&record));
    }

    #[test]
    fn current_rules_also_apply_if_the_whole_request_is_stored() {
        let request = r#"{"secret":"x","n":1,"trace":"a"}"#;
        let retry = parse(r#"{"secret":"x","trace":"b"}"#);
        let current = comparison(&["/trace"], Some(r#"{"n":1}"#));
        for (mode, is_same) in [(Whole, true), (Redacted, false), (Digest, false)] {
            let original = comparison(&["/other"], None);
            let record = original.to_column(mode, parse(request), &[]);
            let record = read_column(record.expect("a rule")).expect("a version");
            let stored = (mode != Digest).then(|| parse(request));
            let recorded = RecordedRequest::new(record, stored);
            let is_match = recorded.matches(retry, &[], Some(&current));
            assert_eq!(is_match, is_same, "{mode:?}");
        }
        let whole = || Some(parse(request));
        let plain = RecordedRequest::new(RecordedComparison::default(), whole());
        assert!(plain.matches(retry, &[], Some(&current)));
        // Only the paths that still differ under the current rules are reported. Stricter current rules do not reject a
        // retry that the record's rules accept.
        let found = plain.differences(parse(r#"{"secret":"y","trace":"b"}"#), Some(&current));
        assert_eq!(found, [Difference::column("secret")]);
        let lenient = RecordedComparison {
            comparison: comparison(&["/trace"], None),
            ..RecordedComparison::default()
        };
        let stricter = RecordedRequest::new(lenient, whole());
        let retry = parse(r#"{"secret":"x","n":1,"trace":"b"}"#);
        assert!(stricter.matches(retry, &[], Some(&comparison(&["/other"], None))));
    }

    #[test]
    fn changing_a_default_does_not_change_a_stored_request() {
        for (old_defaults, current) in [
            (r#"{"currency":"EUR"}"#, r#"{"currency":"USD","by":"web"}"#),
            (
                r#"{"l":{"*":{"currency":"EUR"}}}"#,
                r#"{"l":{"*":{"currency":"USD","by":"web"}}}"#,
            ),
        ] {
            let original = RecordedComparison {
                comparison: comparison(&[], Some(old_defaults)),
                ..RecordedComparison::default()
            };
            let request = r#"{"n":1,"l":[{"n":1}]}"#;
            let current = comparison(&[], Some(current));
            let recorded = RecordedRequest::new(original, Some(parse(request)));
            // Whether the request still matches with `members` added to the object that the defaults apply to.
            let matches_with = |members: &str| {
                let request = if old_defaults.contains('*') {
                    format!(r#"{{"n":1,"l":[{{"n":1{members}}}]}}"#)
                } else {
                    format!(r#"{{"n":1,"l":[{{"n":1}}]{members}}}"#)
                };
                recorded.matches(parse(&request), &[], Some(&current))
            };
            assert!(matches_with("") && matches_with(r#","currency":"EUR""#));
            assert!(matches_with(r#","by":"web""#));
            assert!(matches_with(r#","currency":"EUR","by":"web""#));
            assert!(!matches_with(r#","currency":"USD""#) && !matches_with(r#","by":"post""#));
        }
    }
}
