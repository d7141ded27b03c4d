//! Converts between `jsonb` and structures that derive `Serialize` and `Deserialize`.
//!
//! A null member counts as absent in both directions, and undeclared members are skipped. Conversion is recursive, so
//! deeply nested JSON could overflow the stack. Do not declare a field for user-supplied JSON; write it with
//! [`with_member`] and read it with `Node::member`.

use crate::json::view::{Defaults, View};
use crate::pg::jsonb::{Node, OwnedJson, Writer, key_order};
use crate::pg::memory::allocator;
use crate::pg::numeric::{self, Numeric};
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Serialize, forward_to_deserialize_any};
use serde_json::Value;

pub fn deserialize<'de, T: Deserialize<'de>>(node: Node<'de>) -> Result<T, Error> {
    T::deserialize(NodeDeserializer(node))
}

/// Converts a structure to `jsonb`, omitting its top-level null members.
pub fn serialize(structure: &impl Serialize) -> OwnedJson {
    let mut value = match serde_json::to_value(structure) {
        Ok(value) => value,
        // Serialization fails only for non-string map keys or in a custom `Serialize` implementation.
        Err(error) => unreachable!("structure is not JSON: {error}"),
    };
    if let Value::Object(members) = &mut value {
        members.retain(|_, value| !value.is_null());
    }
    OwnedJson::build(|writer| write(&value, writer))
}

/// Returns a copy of `object` with the member `key` added. An existing member takes precedence over `value`.
pub fn with_member(object: &OwnedJson, key: &str, value: Node<'_>) -> OwnedJson {
    let member = OwnedJson::build(|writer| {
        writer.begin_object([key.as_bytes()].into_iter());
        writer.value(value);
        writer.end();
    });
    // Merge the two objects by treating the new member as a default value of `object`.
    View::new(object.node())
        .with_defaults(Defaults::Add(member.node()))
        .to_json()
}

/// Writes `value` as `jsonb`, with each object's keys in the order that `jsonb` requires.
fn write(value: &Value, writer: &mut Writer<'_>) {
    match value {
        Value::Null => writer.value(Node::Null),
        Value::Bool(boolean) => writer.value(Node::Bool(*boolean)),
        Value::Number(number) => {
            let varlena = numeric::encode(number.as_str());
            writer.value(Node::Number(Numeric::from_varlena(&varlena)));
        }
        Value::String(string) => writer.value(Node::String(string.as_bytes())),
        Value::Array(elements) => {
            writer.begin_array(elements.len());
            elements.iter().for_each(|element| write(element, writer));
            writer.end();
        }
        Value::Object(members) => {
            let mut members = Vec::from_iter(members);
            members.sort_by(|a, b| key_order(a.0.as_bytes(), b.0.as_bytes()));
            writer.begin_object(members.iter().map(|(key, _)| key.as_bytes()));
            members.iter().for_each(|(_, value)| write(value, writer));
            writer.end();
        }
    }
}

/// Iterates over nested arrays as one list, like `unnest`, because a contract's `text[]` can be multidimensional.
fn flattened(array: Node<'_>) -> impl Iterator<Item = NodeDeserializer<'_>> {
    let mut stack = vec![array.children()];
    core::iter::from_fn(move || {
        loop {
            match stack.last_mut()?.next() {
                Some((_, inner @ Node::Array(_))) => allocator::push(&mut stack, inner.children()),
                Some((_, element)) => return Some(NodeDeserializer(element)),
                None => stack.truncate(stack.len() - 1),
            }
        }
    })
}

#[derive(Clone, Copy)]
struct NodeDeserializer<'de>(Node<'de>);

impl<'de> Deserializer<'de> for NodeDeserializer<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Node::Null => visitor.visit_unit(),
            Node::Bool(boolean) => visitor.visit_bool(boolean),
            Node::Number(number) => {
                let text = number.trimmed_text();
                match text.parse() {
                    Ok(integer) => visitor.visit_i64(integer),
                    Err(_) => visitor.visit_f64(text.parse().map_err(Error::custom)?),
                }
            }
            Node::String(bytes) => {
                visitor.visit_borrowed_str(str::from_utf8(bytes).map_err(Error::custom)?)
            }
            Node::Array(_) => visitor.visit_seq(SeqDeserializer::new(flattened(self.0))),
            Node::Object(_) => {
                let members = self.0.children().filter(|(_, value)| *value != Node::Null);
                let members = members.map(|(key, value)| (Self(Node::String(key)), Self(value)));
                visitor.visit_map(MapDeserializer::new(members))
            }
        }
    }

    /// Always gives `Some`, because the null members of an object have already been skipped.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Deserializes an enum from the name of its variant. Only unit variants are supported.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(<&str>::deserialize(self)?.into_deserializer())
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct identifier
    }
}

impl<'de> IntoDeserializer<'de, Error> for NodeDeserializer<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
