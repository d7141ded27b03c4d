//! A view of a `jsonb` value with ignored paths, redaction and default values applied, without copying the value.
//!
//! Traversals keep an explicit stack, so memory grows only with the depth of a value, and deep values cannot overflow
//! the call stack.

use crate::json::defaults;
use crate::json::path::{Branch, Paths, WILDCARD};
use crate::pg::jsonb::{self, key_order, Node, OwnedJson, Writer};
use crate::pg::memory::allocator;
use core::cmp::Ordering;
use core::iter::{Enumerate, Peekable};

/// The string that replaces a redacted value.
const REDACTED: Node<'static> = Node::String(b"[redacted]");

/// Limits on the bytewise comparison, a fast path for equal containers. It is always tried in the outermost
/// `BYTEWISE_LEVELS` nesting levels, and deeper only for containers of at most `BYTEWISE_BYTES` bytes. Trying it at
/// every level would take quadratic time.
const BYTEWISE_LEVELS: usize = 8;
const BYTEWISE_BYTES: usize = 1024;

#[derive(Clone)]
pub struct View<'a> {
    node: Node<'a>,
    /// The ignored or redacted paths that lead through this value to one of its descendants.
    paths: Vec<Branch<'a>>,
    /// Whether a value that a path selects is redacted instead of removed.
    redacts: bool,
    defaults: Defaults<'a>,
}

/// The default values for one position in a request, and how they are applied.
#[derive(Clone, Copy)]
pub enum Defaults<'a> {
    None,
    /// Missing members are added. `*` is an ordinary key.
    Add(Node<'a>),
    /// Members that equal their default are omitted. This gives the same comparison results as `Add` without enlarging
    /// the value; adding defaults to many small array elements could multiply its size. `*` applies to every element of
    /// an array.
    Omit(Node<'a>),
}

impl<'a> View<'a> {
    /// Returns a view that shows the value unchanged.
    pub fn new(node: Node<'a>) -> Self {
        View {
            node,
            paths: Vec::new(),
            redacts: false,
            defaults: Defaults::None,
        }
    }

    /// Returns a view that omits the values at `paths`. An omitted array element becomes null, so that the others keep
    /// their indexes.
    pub fn without(node: Node<'a>, paths: &'a Paths) -> Self {
        View {
            paths: Vec::from_iter(paths.root()),
            ..View::new(node)
        }
    }

    /// Returns a view in which the values at `paths` are replaced by `"[redacted]"`.
    pub fn redacted(node: Node<'a>, paths: &'a Paths) -> Self {
        View {
            redacts: true,
            ..View::without(node, paths)
        }
    }

    pub fn with_defaults(self, defaults: Defaults<'a>) -> Self {
        View { defaults, ..self }
    }

    /// Returns the underlying value, without the view's paths and defaults applied. Its JSON type and, for an array,
    /// its length are the same as in the view.
    pub fn node(&self) -> Node<'a> {
        self.node
    }

    /// Iterates over the members or elements like [`Node::children`], with the view's paths and defaults applied.
    pub fn children(&self) -> Children<'a> {
        let added = match (self.node, self.defaults) {
            (Node::Object(_), Defaults::Add(defaults @ Node::Object(_))) => defaults,
            _ => Node::Null,
        };
        Children {
            parent: self.clone(),
            nodes: Paired::new(self.node.children(), added.children()).enumerate(),
        }
    }

    /// Returns the view of this object's member `key`, which must be a key that [`View::children`] returned.
    pub fn member(&self, key: &[u8]) -> Option<View<'a>> {
        let added = match self.defaults {
            Defaults::Add(defaults) => defaults.member(key),
            _ => None,
        };
        self.member_view(key, self.node.member(key), added)
    }

    fn member_view(
        &self,
        key: &[u8],
        own: Option<Node<'a>>,
        added: Option<Node<'a>>,
    ) -> Option<View<'a>> {
        let member = self.descend(own.or(added)?, |paths| paths.member(key))?;
        let defaults = match self.defaults {
            Defaults::Omit(defaults) => match defaults.member(key) {
                Some(default) if is_redundant(key, &member, default) => return None,
                default => default.map(Defaults::Omit),
            },
            _ => added.map(Defaults::Add),
        };
        Some(member.with_defaults(defaults.unwrap_or(Defaults::None)))
    }

    fn element_view(&self, index: usize, node: Node<'a>) -> View<'a> {
        let default = match self.defaults {
            Defaults::Omit(defaults) => defaults.member(WILDCARD.as_bytes()),
            _ => None,
        };
        match self.descend(node, |paths| paths.element(index)) {
            Some(element) => element.with_defaults(default.map_or(Defaults::None, Defaults::Omit)),
            None => View::new(Node::Null),
        }
    }

    /// Returns the view of a child `node`. `follow` selects the paths that continue into that child. Returns `None` if
    /// a path removes the child.
    fn descend(
        &self,
        node: Node<'a>,
        follow: impl Fn(Branch<'a>) -> [Option<Branch<'a>>; 2],
    ) -> Option<View<'a>> {
        let mut child = View::new(node);
        child.redacts = self.redacts;
        for paths in self.paths.iter().copied().flat_map(follow).flatten() {
            if paths.is_target() {
                return self.redacts.then(|| View::new(REDACTED));
            }
            if node.container().is_some() {
                allocator::push(&mut child.paths, paths);
            }
        }
        Some(child)
    }

    /// Compares two values at nesting level `depth` without visiting their children. Returns `None` if the result
    /// depends on the children. Both views must apply the same default values.
    pub fn equals_shallowly(&self, other: &View<'_>, depth: usize) -> Option<bool> {
        match (self.node, other.node) {
            (Node::Array(a), Node::Array(b)) | (Node::Object(a), Node::Object(b)) => {
                let is_cheap = depth < BYTEWISE_LEVELS || a.bytes().len() <= BYTEWISE_BYTES;
                (is_cheap && a == b && self.paths == other.paths).then_some(true)
            }
            (a, b) => Some(a == b),
        }
    }

    /// Compares like the `jsonb` operator `=`. It stops at the first difference, so the time is bounded by the size of
    /// the smaller value. Both views must apply the same default values.
    pub fn equals(&self, other: &View<'_>) -> bool {
        if let Some(is_equal) = self.equals_shallowly(other, 0) {
            return is_equal;
        }
        let mut open = vec![(self.children(), other.children())];
        while let Some((left, right)) = open.last_mut() {
            match (left.next(), right.next()) {
                (None, None) => drop(open.pop()),
                (Some((key, a)), Some((other_key, b))) if key == other_key => {
                    match a.equals_shallowly(&b, open.len()) {
                        Some(true) => {}
                        Some(false) => return false,
                        None => allocator::push(&mut open, (a.children(), b.children())),
                    }
                }
                _ => return false,
            }
        }
        true
    }

    /// Writes the value. The parts that the view does not change are copied bytewise.
    pub fn write(&self, writer: &mut Writer<'_>) {
        let mut open = Vec::from_iter(self.begin_writing(writer));
        while let Some(children) = open.last_mut() {
            let Some((_, child)) = children.next() else {
                writer.end();
                open.pop();
                continue;
            };
            if let Some(children) = child.begin_writing(writer) {
                allocator::push(&mut open, children);
            }
        }
    }

    /// Writes the whole value, or begins its container and returns the children that remain to be written.
    fn begin_writing(&self, writer: &mut Writer<'_>) -> Option<Children<'a>> {
        let may_change = !self.paths.is_empty() || !matches!(self.defaults, Defaults::None);
        match self.node {
            Node::Array(array) if may_change => writer.begin_array(array.len()),
            Node::Object(_) if may_change => {
                writer.begin_object(self.children().map(|(key, _)| key));
            }
            node => {
                writer.value(node);
                return None;
            }
        }
        Some(self.children())
    }

    pub fn to_json(&self) -> OwnedJson {
        OwnedJson::build(|writer| self.write(writer))
    }
}

/// Whether a member is equivalent to its default value, and so can be omitted. `member` must be a view without
/// defaults.
fn is_redundant<'a>(key: &[u8], member: &View<'a>, default: Node<'a>) -> bool {
    // A non-empty object is redundant if all its members are, so `check` accepts it provisionally and pushes its
    // members onto `open` for the loop below.
    let check = |key: &[u8], member: &View<'a>, default: Node<'a>, open: &mut Vec<_>| match (
        member.node,
        default,
    ) {
        _ if key == WILDCARD.as_bytes() => false,
        (Node::Object(_), Node::Object(_)) if member.children().next().is_none() => {
            defaults::is_implied(default)
        }
        (Node::Object(_), Node::Object(_)) => {
            allocator::push(open, (member.children(), default));
            true
        }
        _ => member.equals(&View::new(default)),
    };
    let mut open = Vec::new();
    if !check(key, member, default, &mut open) {
        return false;
    }
    while let Some((members, defaults)) = open.last_mut() {
        let Some((key, member)) = members.next() else {
            open.pop();
            continue;
        };
        let default = defaults.member(key);
        if !default.is_some_and(|default| check(key, &member, default, &mut open)) {
            return false;
        }
    }
    true
}

/// The iterator that [`View::children`] returns.
#[derive(Clone)]
pub struct Children<'a> {
    parent: View<'a>,
    /// The children of the underlying value, joined by key with the default values to add.
    nodes: Enumerate<Paired<jsonb::Children<'a>>>,
}

impl<'a> Iterator for Children<'a> {
    type Item = (&'a [u8], View<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (index, (key, own, added)) = self.nodes.next()?;
            if let Node::Array(_) = self.parent.node {
                return Some((key, self.parent.element_view(index, own?)));
            }
            if let Some(member) = self.parent.member_view(key, own, added) {
                return Some((key, member));
            }
        }
    }
}

/// Joins the members of two objects by key. Yields each key with its value in each object, if present.
#[derive(Clone)]
pub struct Paired<I: Iterator<Item: Clone>>(Peekable<I>, Peekable<I>);

impl<I: Iterator<Item: Clone>> Paired<I> {
    pub fn new(left: I, right: I) -> Self {
        Paired(left.peekable(), right.peekable())
    }
}

impl<'a, T: Clone, I: Iterator<Item = (&'a [u8], T)>> Iterator for Paired<I> {
    type Item = (&'a [u8], Option<T>, Option<T>);

    fn next(&mut self) -> Option<Self::Item> {
        let order = match self.1.peek() {
            None => Ordering::Less,
            Some((right, _)) => match self.0.peek() {
                None => Ordering::Greater,
                Some((left, _)) => key_order(left, right),
            },
        };
        match order {
            Ordering::Less => self.0.next().map(|(key, left)| (key, Some(left), None)),
            Ordering::Greater => self.1.next().map(|(key, right)| (key, None, Some(right))),
            Ordering::Equal => {
                let ((key, left), (_, right)) = (self.0.next()?, self.1.next()?);
                Some((key, Some(left), Some(right)))
            }
        }
    }
}
