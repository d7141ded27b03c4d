//! Paths into JSON values.

use serde::{Deserialize, Serialize};

/// The step that leads to every element of an array.
pub const EACH: &str = "*";

/// A JSON pointer, RFC 6901: `/items/0/price`, with `~1` for a slash and `~0` for a tilde. Beyond
/// the RFC, a step `*` is every element of an array; in an object it is the member of that name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Path {
    text: String,
    steps: Vec<PathStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// The member with this key, or the element at this index if the key is one.
    To(String, Option<usize>),
    /// Every element of an array, or the member named `*`.
    Each,
}

impl PathStep {
    fn to(key: String) -> Self {
        // RFC 6901: an index has no sign and no leading zero.
        let index = key
            .parse()
            .ok()
            .filter(|index: &usize| index.to_string() == key);
        PathStep::To(key, index)
    }

    pub fn matches_key(&self, key: &[u8]) -> bool {
        match self {
            PathStep::To(own, _) => own.as_bytes() == key,
            PathStep::Each => EACH.as_bytes() == key,
        }
    }

    pub fn matches_index(&self, index: usize) -> bool {
        match self {
            PathStep::To(_, own) => *own == Some(index),
            PathStep::Each => true,
        }
    }
}

impl Path {
    pub fn parse(text: &str) -> Option<Self> {
        Self::read(text, |name| match name.as_str() {
            EACH => PathStep::Each,
            _ => PathStep::to(name),
        })
    }

    /// A pointer in which `*` is a name like any other.
    pub fn parse_literally(text: &str) -> Option<Self> {
        Self::read(text, PathStep::to)
    }

    fn read(text: &str, step: impl Fn(String) -> PathStep) -> Option<Self> {
        let mut escapes = text.split('~').skip(1);
        if !escapes.all(|rest| rest.starts_with(['0', '1'])) {
            return None;
        }
        let steps = text
            .strip_prefix('/')?
            .split('/')
            .map(|name| step(name.replace("~1", "/").replace("~0", "~")))
            .collect();
        Some(Path {
            text: text.to_owned(),
            steps,
        })
    }

    /// As it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn steps(&self) -> &[PathStep] {
        &self.steps
    }

    /// Whether it may lead to more than one place.
    pub fn is_wild(&self) -> bool {
        self.steps.contains(&PathStep::Each)
    }
}

impl TryFrom<String> for Path {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Path::parse(&text).ok_or("not a JSON pointer")
    }
}

impl From<Path> for String {
    fn from(path: Path) -> String {
        path.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_is_read_strictly() {
        let to = |names: &[&str]| {
            let steps = names.iter().map(|name| PathStep::to((*name).to_owned()));
            Some(steps.collect::<Vec<_>>())
        };
        let steps = |text| Path::parse(text).map(|path| path.steps);
        assert_eq!(steps("/a~1b/~0/"), to(&["a/b", "~", ""]));
        assert_eq!(steps("/~01"), to(&["~1"]));
        let text = Path::parse("/a~1b/~0").map(String::from);
        assert_eq!(text.as_deref(), Some("/a~1b/~0"));
        for bad in ["", "a", "/a~2", "/a~", "/a/~/b"] {
            assert_eq!(steps(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_star_by_itself_is_every_element() {
        let wild = |text| Path::parse(text).map(|path| path.is_wild());
        assert_eq!(wild("/items/*/price"), Some(true));
        assert_eq!(wild("/*"), Some(true));
        for name in ["/items/**", "/*a", "/a*/b", "/items/0"] {
            assert_eq!(wild(name), Some(false), "{name}");
        }
        let literal = Path::parse_literally("/items/*").map(|path| path.is_wild());
        assert_eq!(literal, Some(false));
    }
}
