// SPDX-License-Identifier: Apache-2.0
//! The types of a parsed Avro schema. They refer to each other by index, because records can be recursive.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;
use crate::json::Json;

/// The types of a schema and of its dependencies.
pub(super) type Types = Vec<Type>;

/// An index of [`Types`].
pub(super) type TypeId = usize;

/// Attributes that do not define the encoding, such as `logicalType`, in the order of the text.
pub(super) type Properties = Vec<(String, Json)>;

pub(super) struct Type {
    pub kind: Kind,
    /// Present for records, enums and fixed types.
    pub definition: Option<Box<Definition>>,
    pub properties: Properties,
    pub decimal: Option<Decimal>,
}

impl Type {
    /// The name of the type as a branch of a union.
    pub(super) fn full_name(&self) -> &str {
        self.definition.as_ref().map_or(self.kind.name(), |definition| &definition.name.full)
    }
}

pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    /// With its size in bytes.
    Fixed(usize),
    Enum(Box<Enum>),
    Record(Box<Record>),
}

impl Kind {
    pub(super) fn primitive(name: &str) -> Option<Self> {
        [Self::Null, Self::Boolean, Self::Int, Self::Long, Self::Float, Self::Double, Self::Bytes, Self::String]
            .into_iter()
            .find(|kind| kind.name() == name)
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Fixed(_) => "fixed",
            Self::Enum(_) => "enum",
            Self::Record(_) => "record",
        }
    }
}

/// The attributes of a named type.
pub(super) struct Definition {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: Vec<Name>,
    /// The full names of `aliases`.
    pub sorted_aliases: BTreeSet<String>,
}

pub(super) struct Enum {
    pub symbols: Vec<String>,
    /// The index of each symbol.
    pub positions: BTreeMap<String, usize>,
    /// Replaces the symbols that only the writer has. Invariant: one of `symbols`.
    pub default: Option<String>,
}

pub(super) struct Record {
    /// Whether the text calls it `error`, as Avro's protocols do.
    pub is_error: bool,
    pub fields: Vec<Field>,
    /// The index of each field, by its name.
    pub positions: BTreeMap<String, usize>,
}

pub(super) struct Field {
    pub name: String,
    pub type_id: TypeId,
    pub doc: Option<String>,
    /// May not match the type: Confluent's registry 7 accepts such schemas, so applications have them.
    pub default: Option<Json>,
    /// `descending` or `ignore`; absent for `ascending`.
    pub order: Option<String>,
    pub aliases: Vec<String>,
    pub properties: Properties,
}

/// A name with its namespace. The null namespace is the empty string.
pub(super) struct Name {
    pub full: String,
    /// Where the name without the namespace begins.
    simple_start: usize,
}

impl Name {
    /// A name with a dot has its own namespace; any other gets `namespace`.
    pub(super) fn new(name: &str, namespace: &str) -> Self {
        let (namespace, simple) = name.rsplit_once('.').unwrap_or((namespace, name));
        let full = if namespace.is_empty() { simple.to_owned() } else { format!("{namespace}.{simple}") };
        Self { simple_start: full.len() - simple.len(), full }
    }

    pub(super) fn simple(&self) -> &str {
        &self.full[self.simple_start..]
    }

    pub(super) fn namespace(&self) -> &str {
        &self.full[..self.simple_start.saturating_sub(1)]
    }

    /// The shortest spelling within a namespace that is no keyword.
    pub(super) fn relative_to(&self, namespace: &str) -> &str {
        let simple = self.simple();
        let is_keyword =
            Kind::primitive(simple).is_some() || ["record", "enum", "fixed", "array", "map", "union"].contains(&simple);
        if self.namespace() == namespace && !is_keyword { simple } else { &self.full }
    }
}
