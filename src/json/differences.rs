//! Finds the paths at which two requests differ, for a mismatch error. The error shows paths but never values.

use crate::json::view::{Children, MergeJoin, View};
use crate::limits::{MAX_DIFFERENCES, MAX_PATH_BYTES};
use crate::pg::jsonb::Node;
use crate::pg::memory::allocator;
use core::cmp::Reverse;
use core::iter::{Enumerate, Zip};

/// How the incoming request differs from the stored one at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    Changed,
    Added,
    Missing,
}

/// One place where two requests differ. The path is a JSON pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub kind: DifferenceKind,
    pub path: String,
}

impl Difference {
    /// A difference in a value that is stored in a table column, such as `amount`, rather than inside the JSON.
    pub fn column(name: &str) -> Self {
        Difference {
            kind: DifferenceKind::Changed,
            path: format!("/{name}"),
        }
    }
}

/// The paths at which `incoming` differs from `stored`, at most [`MAX_DIFFERENCES`]. Each begins with the JSON pointer
/// `root`. Both views must apply the same default values.
pub fn differences<'a>(root: &str, stored: View<'a>, incoming: View<'a>) -> Vec<Difference> {
    let mut search = Search::default();
    // Start with the top-level values, at depth 0. The loop then descends into the containers that `visit` pushes.
    if stored.equals_shallowly(&incoming, 0) != Some(true) {
        search.visit(root.to_owned(), stored, incoming);
    }
    while search.found.len() < MAX_DIFFERENCES {
        let depth = search.stack.len();
        let Some((path, remaining)) = search.stack.last_mut() else {
            break;
        };
        // The next children that may differ: their path, the stored value (`a`) and the incoming value (`b`).
        let next = match remaining {
            Remaining::Elements(pairs) => pairs
                .find(|(_, ((_, a), (_, b)))| a.equals_shallowly(b, depth) != Some(true))
                .map(|(index, ((_, a), (_, b)))| (element_path(path, index), a, b)),
            Remaining::Members(a, b, keys) => keys
                .next()
                .and_then(|key| Some((member_path(path, key), a.member(key)?, b.member(key)?))),
        };
        match next {
            Some((path, stored, incoming)) => search.visit(path, stored, incoming),
            None => drop(search.stack.pop()),
        }
    }
    search.found.truncate(MAX_DIFFERENCES);
    search.found
}

#[derive(Default)]
struct Search<'a> {
    found: Vec<Difference>,
    /// The stack of arrays and objects that are being compared, with their paths.
    stack: Vec<(String, Remaining<'a>)>,
}

/// The children of two containers that remain to be compared.
// The large variant is not boxed, so that growing the stack is the only allocation, and its failure can be reported.
#[allow(clippy::large_enum_variant)]
enum Remaining<'a> {
    Elements(Enumerate<Zip<Children<'a>, Children<'a>>>),
    /// Two objects, and the common keys whose values may differ.
    Members(View<'a>, View<'a>, std::vec::IntoIter<&'a [u8]>),
}

impl<'a> Search<'a> {
    /// Compares two values that may differ. Reports differences at this level, and pushes containers onto the stack.
    fn visit(&mut self, path: String, stored: View<'a>, incoming: View<'a>) {
        let remaining = match (stored.node(), incoming.node()) {
            (Node::Array(a), Node::Array(b)) => {
                for index in (b.len()..a.len()).take(MAX_DIFFERENCES) {
                    self.report(DifferenceKind::Missing, element_path(&path, index));
                }
                for index in (a.len()..b.len()).take(MAX_DIFFERENCES) {
                    self.report(DifferenceKind::Added, element_path(&path, index));
                }
                Remaining::Elements(stored.children().zip(incoming.children()).enumerate())
            }
            (Node::Object(_), Node::Object(_)) => {
                let keys = self.compare_keys(&path, &stored, &incoming);
                Remaining::Members(stored, incoming, keys.into_iter())
            }
            _ => return self.report(DifferenceKind::Changed, path),
        };
        allocator::push(&mut self.stack, (path, remaining));
    }

    /// Reports the keys that only one of two objects has: the missing keys in descending order, then the added keys in
    /// ascending order. Returns the common keys whose values differ or may differ, sorted bytewise. Each list of
    /// certain differences is limited to [`MAX_DIFFERENCES`] keys, because the error shows no more.
    fn compare_keys(
        &mut self,
        path: &str,
        stored: &View<'a>,
        incoming: &View<'a>,
    ) -> Vec<&'a [u8]> {
        let (mut missing, mut added, mut changed, mut undecided) = (vec![], vec![], vec![], vec![]);
        for (key, a, b) in MergeJoin::new(stored.children(), incoming.children()) {
            match (a, b) {
                (Some(a), Some(b)) => match a.equals_shallowly(&b, self.stack.len() + 1) {
                    Some(true) => {}
                    Some(false) => keep_smallest(&mut changed, key),
                    None => allocator::push(&mut undecided, key),
                },
                (Some(_), None) => keep_smallest(&mut missing, Reverse(key)),
                (None, _) => keep_smallest(&mut added, key),
            }
        }
        for Reverse(key) in missing {
            self.report(DifferenceKind::Missing, member_path(path, key));
        }
        for key in added {
            self.report(DifferenceKind::Added, member_path(path, key));
        }
        // The caller visits both the changed and the undecided keys, so return them as one list.
        for key in changed {
            allocator::push(&mut undecided, key);
        }
        undecided.sort_unstable();
        undecided
    }

    fn report(&mut self, kind: DifferenceKind, path: String) {
        self.found.push(Difference { kind, path });
    }
}

/// Inserts `key` into a sorted list, and keeps only the [`MAX_DIFFERENCES`] smallest entries.
fn keep_smallest<T: Ord>(sorted: &mut Vec<T>, key: T) {
    sorted.insert(sorted.partition_point(|other| *other < key), key);
    sorted.truncate(MAX_DIFFERENCES);
}

fn element_path(path: &str, index: usize) -> String {
    member_path(path, index.to_string().as_bytes())
}

/// Appends a key to a JSON pointer. Of a longer path, only the last [`MAX_PATH_BYTES`] bytes are kept.
fn member_path(path: &str, key: &[u8]) -> String {
    // A key can be as large as a request, so convert only its last bytes. If the cut splits a character, the truncation
    // below removes the fragment.
    let step = String::from_utf8_lossy(&key[key.len().saturating_sub(2 * MAX_PATH_BYTES)..]);
    let mut escaped = String::with_capacity(step.len());
    for c in step.chars() {
        match c {
            '~' => escaped.push_str("~0"),
            '/' => escaped.push_str("~1"),
            // Escape control characters, so that the error detail stays on one line.
            c if c.is_control() => escaped.extend(c.escape_default()),
            c => escaped.push(c),
        }
    }
    let mut joined = format!("{path}/{escaped}");
    if joined.len() > MAX_PATH_BYTES {
        let mut start = joined.len() - MAX_PATH_BYTES;
        while !joined.is_char_boundary(start) {
            start += 1;
        }
        joined = format!("…{}", &joined[start..]);
    }
    joined
}

/// Formats the differing paths as a sentence for an error's DETAIL.
///
/// The wording is frozen: released client packages parse "Differing paths: ", the separator, the `/` or `…` that starts
/// each path, ", and possibly more" and the final period. The SQL edition's `idempotency_mismatch()` has a copy.
pub fn describe(differences: &[Difference]) -> String {
    if differences.is_empty() {
        return "The requests differ.".to_owned();
    }
    let list = differences
        .iter()
        .map(|difference| {
            let path = difference.path.as_str();
            let path = if path.is_empty() { "(root)" } else { path };
            match difference.kind {
                DifferenceKind::Changed => path.to_owned(),
                DifferenceKind::Added => format!("{path} (added)"),
                DifferenceKind::Missing => format!("{path} (missing)"),
            }
        })
        .collect::<Vec<_>>()
        .join(", ");
    let more = if differences.len() >= MAX_DIFFERENCES {
        ", and possibly more"
    } else {
        ""
    };
    format!("Differing paths: {list}{more}.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::tests::{nested, parse};

    fn differences(root: &str, stored: Node<'_>, incoming: Node<'_>) -> Vec<Difference> {
        super::differences(root, View::new(stored), View::new(incoming))
    }

    fn detail(root: &str, stored: &str, incoming: &str) -> String {
        describe(&differences(root, parse(stored), parse(incoming)))
    }

    #[test]
    fn member_order_is_not_a_difference() {
        let a = parse(r#"{"x":1,"y":[2,{}]}"#);
        let b = parse(r#"{"y":[2,{}],"x":1}"#);
        assert_eq!(differences("", a, b), vec![]);
    }

    #[test]
    fn added_missing_and_changed_members_are_named() {
        let detail = detail(
            "/message",
            r#"{"x":1,"gone":2,"same":3}"#,
            r#"{"x":9,"new/~":2,"same":3}"#,
        );
        assert!(detail.contains("/message/x"), "{detail}");
        assert!(detail.contains("/message/gone (missing)"), "{detail}");
        assert!(detail.contains("/message/new~1~0 (added)"), "{detail}");
        assert!(
            !detail.contains('9') && !detail.contains("same"),
            "{detail}"
        );
    }

    #[test]
    fn added_members_are_listed_in_bytewise_order() {
        // jsonb stores shorter keys first, so the members arrive as b, d, aa, cc.
        assert_eq!(
            detail("", "{}", r#"{"b":0,"d":0,"aa":0,"cc":0}"#),
            "Differing paths: /aa (added), /b (added), /cc (added), /d (added)."
        );
    }

    #[test]
    fn arrays_differ_by_position_and_length() {
        let found = differences("", parse("[1,2]"), parse("[2,1,3]"));
        let paths: Vec<_> = found.into_iter().map(|d| d.path).collect();
        assert_eq!(paths, ["/2", "/0", "/1"]);
        assert_eq!(detail("", "[1,2]", "[1]"), "Differing paths: /1 (missing).");
        assert_eq!(detail("", "[]", "[1]"), "Differing paths: /0 (added).");
    }

    #[test]
    fn a_path_is_escaped_and_truncated_at_the_start() {
        let path = |name: &str| member_path("", name.as_bytes());
        assert_eq!(path("a\nb"), "/a\\nb");
        let fits = "x".repeat(MAX_PATH_BYTES - 1);
        assert_eq!(path(&fits), format!("/{fits}"));
        let cut = path(&("é".repeat(MAX_PATH_BYTES) + "x"));
        assert_eq!(cut, format!("…{}x", "é".repeat(MAX_PATH_BYTES / 2 - 1)));
    }

    #[test]
    fn a_change_of_type_is_a_change_at_the_root() {
        assert_eq!(detail("", "{}", "[]"), "Differing paths: (root).");
        assert_eq!(detail("", "1", "\"1\""), "Differing paths: (root).");
    }

    #[test]
    fn a_deep_value_gives_a_short_path_without_stack_overflow() {
        let deep = |leaf| nested(50_000, None, leaf);
        let found = differences("", deep("1"), deep("2"));
        assert_eq!(found.len(), 1);
        assert!(found[0].path.len() <= MAX_PATH_BYTES + 8);
    }

    #[test]
    fn many_differences_stop_at_the_limit() {
        let wide = |leaf: &str| parse(&format!("[{}0]", format!("{leaf},").repeat(100)));
        let found = differences("", wide("1"), wide("2"));
        assert_eq!(found.len(), MAX_DIFFERENCES);
        assert!(describe(&found).contains("possibly more"));
        let names = (0..100).map(|n| format!("\"{n}\":0")).collect::<Vec<_>>();
        let object = parse(&format!("{{{}}}", names.join(",")));
        let found = differences("", object, parse("{}"));
        assert_eq!(found.len(), MAX_DIFFERENCES);
    }
}
