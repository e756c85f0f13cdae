// SPDX-License-Identifier: Apache-2.0
//! Represents a schema as nodes that refer to each other by index.
//!
//! Each node holds one kind of rule. A schema that combines several kinds, such as `type` and `enum`, becomes an
//! `allOf` of its parts, and a list of types becomes an `anyOf`. Confluent's verdicts depend on this representation.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

pub(super) type NodeId = usize;

/// The schema `true`.
pub(super) const TRUE: NodeId = 0;
/// The schema `false`.
pub(super) const FALSE: NodeId = 1;
/// Refers to the whole schema.
pub(super) const ROOT: NodeId = 2;

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) limits: Vec<Limit>,
    /// Without `type`, the keywords of a type let values of other types pass.
    pub(super) requires_type: bool,
    /// Whether it has only some keywords of a schema.
    pub(super) is_part: bool,
    pub(super) has_default: bool,
    /// `"connect.type": "bytes"`. Kafka Connect's converter has written such fields with different types.
    pub(super) is_connect_bytes: bool,
    /// The `format` of a string. It only selects the type of a field, and no value is validated against it.
    pub(super) time_format: Option<TimeFormat>,
}

#[derive(Clone, Copy)]
pub(super) enum TimeFormat {
    Date,
    DateTime,
}

#[derive(Default)]
pub(super) enum Kind {
    #[default]
    Anything,
    Nothing,
    Null,
    Boolean,
    Number {
        is_integer: bool,
        divisor: Option<Decimal>,
    },
    String {
        pattern: Option<String>,
    },
    Array(Box<ArrayRules>),
    Object(Box<ObjectRules>),
    /// The [`value_key`] of each value.
    Enum(BTreeSet<String>),
    Const(String),
    Not(NodeId),
    Conditional {
        condition: NodeId,
        then: NodeId,
        otherwise: NodeId,
    },
    Combined(Combinator, Vec<Branch>),
    /// Its target is no reference.
    Reference(NodeId),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Combinator {
    All,
    Any,
    One,
}

#[derive(Clone, Copy)]
pub(super) struct Branch {
    pub(super) node: NodeId,
    /// A hash of its text, or the position of a part.
    pub(super) fingerprint: u64,
}

/// The schemas of the properties or items that have none of their own.
#[derive(Clone, Copy, Default)]
pub(super) struct Remainder {
    pub(super) additional: Option<NodeId>,
    pub(super) unevaluated: Option<NodeId>,
}

pub(super) struct ArrayRules {
    /// The schema of all items, unless the array is a tuple.
    pub(super) each: Option<NodeId>,
    pub(super) tuple: Vec<NodeId>,
    pub(super) remainder: Remainder,
    /// Without `items`, `additionalItems` has no effect on values. It still counts in a comparison.
    pub(super) ignores_additional: bool,
    pub(super) contains: Option<NodeId>,
    /// Since draft 2020-12, `unevaluatedItems` skips the items that match `contains`.
    pub(super) contains_evaluates: bool,
    pub(super) is_unique: bool,
}

#[derive(Default)]
pub(super) struct ObjectRules {
    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) patterns: BTreeMap<String, NodeId>,
    pub(super) remainder: Remainder,
    pub(super) names: Option<NodeId>,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_names: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,
    /// The [`lookup_bytes`] of the names in the last three fields.
    pub(super) condition_bytes: usize,
}

/// A keyword such as `maximum` or `minLength`.
pub(super) struct Limit {
    pub(super) keyword: &'static str,
    pub(super) value: Decimal,
    /// How a number compares that is beyond the limit.
    pub(super) beyond: Ordering,
    pub(super) is_exclusive: bool,
}

/// The node itself, or the target of a reference.
pub(super) fn follow(nodes: &[Node], id: NodeId) -> NodeId {
    if let Kind::Reference(target) = nodes[id].kind { target } else { id }
}

/// What a budget pays for looking up these names.
pub(super) fn lookup_bytes<'a>(names: impl Iterator<Item = &'a String>) -> usize {
    names.map(|name| size_of::<String>() + name.len()).sum()
}

/// A text that is equal for equal values, whatever the order of keys and the spelling of numbers.
pub(super) fn value_key(value: &Json, budget: &mut Budget) -> Result<String, Error> {
    let mut parts = Vec::new();
    let key = match value {
        Json::Number(text) => {
            budget.spend_bytes(text.len())?;
            Decimal::parse(text)?.to_string()
        }
        Json::Array(items) => {
            for item in items {
                parts.push(value_key(item, budget)?);
            }
            format!("[{}]", parts.join(","))
        }
        Json::Object(members) => {
            for (name, member) in members {
                parts.push(format!("{}:{name}{}", name.len(), value_key(member, budget)?));
            }
            parts.sort_unstable();
            format!("{{{}}}", parts.join(","))
        }
        _ => value.to_string(),
    };
    budget.spend_bytes(2 * size_of::<String>() + key.len())?;
    Ok(key)
}
