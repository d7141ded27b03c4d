//! JSON pointers with a wildcard, as used for a contract's ignored and redacted paths.

use core::cmp::Ordering;
use serde::{Deserialize, Serialize};

/// The wildcard path step, which matches every element of an array.
pub const WILDCARD: &str = "*";

/// A JSON pointer (RFC 6901) such as `/items/0/price`, with `~1` for a slash and `~0` for a tilde. As an extension, the
/// step `*` matches every element of an array; in an object it matches only the member named `*`.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub struct Path {
    text: String,
    steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// The object member with this key, or the array element with this index (decimal, without sign or leading zeros).
    Name(String),
    /// Every element of an array, or the member named `*`.
    Wildcard,
}

impl Path {
    /// Parses a pointer in which the step `*` is a wildcard. Returns `None` if the syntax is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_json_pointer(text, |name| match name.as_str() {
            WILDCARD => Step::Wildcard,
            _ => Step::Name(name),
        })
    }

    /// Parses a pointer in which `*` is an ordinary key instead of a wildcard. Returns `None` if the syntax is invalid.
    pub fn parse_literally(text: &str) -> Option<Self> {
        Self::parse_json_pointer(text, Step::Name)
    }

    /// Splits a pointer at its slashes, and converts each unescaped name with `to_step`. Returns `None` unless the
    /// pointer starts with `/`, and each `~` is followed by 0 or 1.
    fn parse_json_pointer(text: &str, to_step: impl Fn(String) -> Step) -> Option<Self> {
        let mut escapes = text.split('~').skip(1);
        if !escapes.all(|rest| rest.starts_with(['0', '1'])) {
            return None;
        }
        let steps = text
            .strip_prefix('/')?
            .split('/')
            .map(|name| to_step(name.replace("~1", "/").replace("~0", "~")))
            .collect();
        Some(Path {
            text: text.to_owned(),
            steps,
        })
    }
}

impl TryFrom<String> for Path {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Path::parse(&text).ok_or("not a JSON pointer")
    }
}

/// A set of paths, sorted so that the paths with a given next step can be found by binary search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Path>", into = "Vec<String>")]
pub struct Paths {
    texts: Vec<String>,
    sorted: Vec<Vec<Step>>,
}

impl Paths {
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// The paths as they were written, in their original order.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Whether any path contains the wildcard step `*`.
    pub fn has_wildcard(&self) -> bool {
        self.sorted
            .iter()
            .any(|steps| steps.contains(&Step::Wildcard))
    }

    /// Returns the branch for the top level of a value, which contains all paths. Returns `None` if the set is empty.
    pub fn root(&self) -> Option<Branch<'_>> {
        Branch::new(&self.sorted, 0)
    }
}

impl From<Vec<Path>> for Paths {
    fn from(paths: Vec<Path>) -> Self {
        let parts = paths.into_iter().map(|path| (path.text, path.steps));
        let (texts, mut sorted): (_, Vec<_>) = parts.unzip();
        sorted.sort_unstable();
        Paths { texts, sorted }
    }
}

impl From<Paths> for Vec<String> {
    fn from(paths: Paths) -> Self {
        paths.texts
    }
}

/// The subset of [`Paths`] that leads to one value in a JSON document. These paths share their first `depth` steps.
/// Never empty.
#[derive(Clone, Copy)]
pub struct Branch<'a> {
    sorted: &'a [Vec<Step>],
    depth: usize,
}

impl<'a> Branch<'a> {
    fn new(sorted: &'a [Vec<Step>], depth: usize) -> Option<Self> {
        (!sorted.is_empty()).then_some(Branch { sorted, depth })
    }

    /// Whether one of the paths ends at this depth, and so selects the current value.
    pub fn is_target(self) -> bool {
        // A path that ends here sorts before all longer paths.
        self.sorted[0].len() == self.depth
    }

    /// Returns the paths that continue into the object member `key`, as two branches: the paths whose next step is
    /// `key`, and, only if `key` is `*`, those whose next step is the wildcard.
    pub fn member(self, key: &[u8]) -> [Option<Self>; 2] {
        let wildcard = (key == WILDCARD.as_bytes()).then(|| self.follow_wildcard());
        [self.follow_name(key), wildcard.flatten()]
    }

    /// Returns the paths that continue into the array element `index`, as two branches: the paths whose next step is
    /// that index, and those whose next step is the wildcard.
    pub fn element(self, index: usize) -> [Option<Self>; 2] {
        // Wildcards sort last, so if the first path continues with one, all do, and the index need not be formatted.
        let has_names = self.sorted[0].get(self.depth) != Some(&Step::Wildcard);
        let named = has_names.then(|| self.follow_name(index.to_string().as_bytes()));
        [named.flatten(), self.follow_wildcard()]
    }

    fn follow_name(self, key: &[u8]) -> Option<Self> {
        self.narrow(|step| match step {
            Step::Name(name) => name.as_bytes().cmp(key),
            Step::Wildcard => Ordering::Greater,
        })
    }

    fn follow_wildcard(self) -> Option<Self> {
        self.narrow(|step| step.cmp(&Step::Wildcard))
    }

    /// Advances one step, keeping the paths for whose next step `compare` returns `Equal`. `None` if no path remains.
    fn narrow(self, compare: impl Fn(&Step) -> Ordering) -> Option<Self> {
        let order = |steps: &Vec<Step>| steps.get(self.depth).map_or(Ordering::Less, &compare);
        let start = self.sorted.partition_point(|steps| order(steps).is_lt());
        let rest = &self.sorted[start..];
        let length = rest.partition_point(|steps| order(steps).is_eq());
        Self::new(&rest[..length], self.depth + 1)
    }
}

/// Compares branches by address instead of content, which takes constant time.
impl PartialEq for Branch<'_> {
    fn eq(&self, other: &Self) -> bool {
        core::ptr::eq(self.sorted, other.sorted) && self.depth == other.depth
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_unescapes_steps_and_rejects_invalid_pointers() {
        let named_steps = |names: &[&str]| {
            let steps = names.iter().map(|name| Step::Name((*name).to_owned()));
            Some(steps.collect::<Vec<_>>())
        };
        let steps = |text| Path::parse(text).map(|path| path.steps);
        assert_eq!(steps("/a~1b/~0/"), named_steps(&["a/b", "~", ""]));
        assert_eq!(steps("/~01"), named_steps(&["~1"]));
        let text = Path::parse("/a~1b/~0").map(|path| path.text);
        assert_eq!(text.as_deref(), Some("/a~1b/~0"));
        for bad in ["", "a", "/a~2", "/a~", "/a/~/b"] {
            assert_eq!(steps(bad), None, "{bad}");
        }
    }

    fn paths(texts: &[&str]) -> Paths {
        let parsed = texts.iter().filter_map(|text| Path::parse(text));
        Paths::from(Vec::from_iter(parsed))
    }

    #[test]
    fn paths_are_stored_as_written() {
        assert_eq!(Vec::<String>::from(paths(&["/b", "/a"])), ["/b", "/a"]);
    }

    #[test]
    fn branches_are_equal_only_at_the_same_depth_of_the_same_paths() {
        let (first, second) = (paths(&["/a/b"]), paths(&["/c"]));
        let root = first.root();
        assert!(root == first.root());
        assert!(root != second.root());
        assert!(root != root.and_then(|root| root.follow_name(b"a")));
    }

    #[test]
    fn only_a_lone_star_is_a_wildcard() {
        let is_wildcard_path = |path: Path| Paths::from(vec![path]).has_wildcard();
        let has_wildcard = |text| Path::parse(text).map(is_wildcard_path);
        assert_eq!(has_wildcard("/items/*/price"), Some(true));
        assert_eq!(has_wildcard("/*"), Some(true));
        for name in ["/items/**", "/*a", "/a*/b", "/items/0"] {
            assert_eq!(has_wildcard(name), Some(false), "{name}");
        }
        let literal = Path::parse_literally("/items/*").map(is_wildcard_path);
        assert_eq!(literal, Some(false));
    }
}
