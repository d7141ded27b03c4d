//! A view of a `jsonb` value with ignored paths, redaction and default values applied, without copying the value.
//!
//! Traversals keep an explicit stack, so memory grows only with the depth of a value, and deep values cannot overflow
//! the call stack.

use crate::json::defaults;
use crate::json::path::{Branch, Paths, WILDCARD};
use crate::pg::jsonb::{self, Node, OwnedJson, Writer, key_order};
use crate::pg::memory::allocator;
use core::cmp::Ordering;
use core::iter::{Enumerate, Peekable};

/// The string that replaces a redacted value.
pub const REDACTED: Node<'static> = Node::String(b"[redacted]");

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
        // Only an object receives default members. `Node::Null` has no children, so it adds none.
        let added = match (self.node, self.defaults) {
            (Node::Object(_), Defaults::Add(defaults @ Node::Object(_))) => defaults,
            _ => Node::Null,
        };
        Children {
            parent: self.clone(),
            nodes: MergeJoin::new(self.node.children(), added.children()).enumerate(),
        }
    }

    /// Returns the view of this object's member `key`, or `None` if [`View::children`] would not yield that key.
    pub fn member(&self, key: &[u8]) -> Option<View<'a>> {
        let added = match self.defaults {
            Defaults::Add(defaults) => defaults.member(key),
            _ => None,
        };
        self.member_view(key, self.node.member(key), added)
    }

    /// Returns the view of the member `key`, given its `actual` value in the object and the default that is `added` if
    /// it is missing. Returns `None` if both are absent, or if a path or an equal default removes the member.
    fn member_view(
        &self,
        key: &[u8],
        actual: Option<Node<'a>>,
        added: Option<Node<'a>>,
    ) -> Option<View<'a>> {
        let member = self.descend(actual.or(added)?, |branch| branch.member(key))?;
        let defaults = match self.defaults {
            Defaults::Omit(defaults) => match defaults.member(key) {
                Some(default) if is_redundant(key, &member, default) => return None,
                default => default.map(Defaults::Omit),
            },
            _ => added.map(Defaults::Add),
        };
        Some(member.with_defaults(defaults.unwrap_or(Defaults::None)))
    }

    /// Returns the view of the array element `node` at `index`. An element that a path removes becomes null.
    fn element_view(&self, index: usize, node: Node<'a>) -> View<'a> {
        let default = match self.defaults {
            Defaults::Omit(defaults) => defaults.member(WILDCARD.as_bytes()),
            _ => None,
        };
        match self.descend(node, |branch| branch.element(index)) {
            Some(element) => element.with_defaults(default.map_or(Defaults::None, Defaults::Omit)),
            None => View::new(Node::Null),
        }
    }

    /// Returns the view of a child `node`. `follow` selects the paths that continue into that child. If a path ends at
    /// the child, returns [`REDACTED`] in a redacting view, and otherwise `None`, which removes the child.
    fn descend(
        &self,
        node: Node<'a>,
        follow: impl Fn(Branch<'a>) -> [Option<Branch<'a>>; 2],
    ) -> Option<View<'a>> {
        let mut child = View::new(node);
        child.redacts = self.redacts;
        for branch in self.paths.iter().copied().flat_map(follow).flatten() {
            if branch.is_target() {
                return self.redacts.then(|| View::new(REDACTED));
            }
            if node.container().is_some() {
                allocator::push(&mut child.paths, branch);
            }
        }
        Some(child)
    }

    /// Compares two values at nesting level `depth` without visiting their children. Both views must apply the same
    /// default values. Containers with the same bytes and paths are equal. For other containers of the same type, and
    /// for those too costly to compare bytewise, returns `None`: the caller must compare their children.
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
        let mut stack = vec![(self.children(), other.children())];
        while let Some((left, right)) = stack.last_mut() {
            match (left.next(), right.next()) {
                (None, None) => drop(stack.pop()),
                (Some((key, a)), Some((other_key, b))) if key == other_key => {
                    match a.equals_shallowly(&b, stack.len()) {
                        Some(true) => {}
                        Some(false) => return false,
                        None => allocator::push(&mut stack, (a.children(), b.children())),
                    }
                }
                _ => return false,
            }
        }
        true
    }

    /// Writes the value. The parts that the view does not change are copied bytewise.
    pub fn write(&self, writer: &mut Writer<'_>) {
        let mut stack = Vec::from_iter(self.begin_writing(writer));
        while let Some(children) = stack.last_mut() {
            let Some((_, child)) = children.next() else {
                writer.end();
                stack.pop();
                continue;
            };
            if let Some(children) = child.begin_writing(writer) {
                allocator::push(&mut stack, children);
            }
        }
    }

    /// If the view may change this container, writes its start and returns the children that the caller must write.
    /// Otherwise writes the whole value, and returns `None`.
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

/// Whether the member `key` means the same as its `default`, and so can be omitted. `member` must have no defaults.
fn is_redundant<'a>(key: &[u8], member: &View<'a>, default: Node<'a>) -> bool {
    // A non-empty object is redundant if all its members are, so this closure accepts it provisionally and pushes its
    // members onto `stack` for the loop below.
    let may_omit = |key: &[u8], member: &View<'a>, default: Node<'a>, stack: &mut Vec<_>| {
        match (member.node, default) {
            // A default under `*` never stands in for a missing member.
            _ if key == WILDCARD.as_bytes() => false,
            // Omitting an empty object equates it with a missing member, so its default must apply to that case too.
            (Node::Object(_), Node::Object(_)) if member.children().next().is_none() => {
                defaults::is_implied(default)
            }
            (Node::Object(_), Node::Object(_)) => {
                allocator::push(stack, (member.children(), default));
                true
            }
            _ => member.equals(&View::new(default)),
        }
    };
    let mut stack = Vec::new();
    if !may_omit(key, member, default, &mut stack) {
        return false;
    }
    while let Some((members, defaults)) = stack.last_mut() {
        let Some((key, member)) = members.next() else {
            stack.pop();
            continue;
        };
        let default = defaults.member(key);
        if !default.is_some_and(|default| may_omit(key, &member, default, &mut stack)) {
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
    nodes: Enumerate<MergeJoin<jsonb::Children<'a>>>,
}

impl<'a> Iterator for Children<'a> {
    type Item = (&'a [u8], View<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (index, (key, actual, added)) = self.nodes.next()?;
            if let Node::Array(_) = self.parent.node {
                return Some((key, self.parent.element_view(index, actual?)));
            }
            // Skip a member that an ignored path or an equal default removes.
            if let Some(member) = self.parent.member_view(key, actual, added) {
                return Some((key, member));
            }
        }
    }
}

/// A full join of two objects whose members are in [`key_order`]. Yields each key with its value in each object.
#[derive(Clone)]
pub struct MergeJoin<I: Iterator<Item: Clone>> {
    left: Peekable<I>,
    right: Peekable<I>,
}

impl<I: Iterator<Item: Clone>> MergeJoin<I> {
    pub fn new(left: I, right: I) -> Self {
        let (left, right) = (left.peekable(), right.peekable());
        MergeJoin { left, right }
    }
}

impl<'a, T: Clone, I: Iterator<Item = (&'a [u8], T)>> Iterator for MergeJoin<I> {
    type Item = (&'a [u8], Option<T>, Option<T>);

    fn next(&mut self) -> Option<Self::Item> {
        let order = match self.right.peek() {
            None => Ordering::Less, // `right` is exhausted, so take from `left`.
            Some((right_key, _)) => match self.left.peek() {
                None => Ordering::Greater,
                Some((left_key, _)) => key_order(left_key, right_key),
            },
        };
        match order {
            Ordering::Less => self.left.next().map(|(key, a)| (key, Some(a), None)),
            Ordering::Greater => self.right.next().map(|(key, b)| (key, None, Some(b))),
            Ordering::Equal => {
                let ((key, a), (_, b)) = (self.left.next()?, self.right.next()?);
                Some((key, Some(a), Some(b)))
            }
        }
    }
}
