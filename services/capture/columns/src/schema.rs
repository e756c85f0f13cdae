// SPDX-License-Identifier: Apache-2.0
//! The schema of a table, in the JSON form of Iceberg's specification ("Appendix C: JSON serialization").
//!
//! Other programs may change a table, so types and keys that the capture does not use survive a round trip.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The struct that describes the Kafka record of each row.
pub const KAFKA_COLUMN: &str = "_kafka";

/// The name of a table's partition field. No column gets this name, because Iceberg's Java library rejects the clash.
pub const PARTITION_FIELD: &str = "_kafka_day";

/// One version of a table's columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableSchema {
    /// Identifies this version among the schemas of its table.
    #[serde(rename = "schema-id", default)]
    pub schema_id: i32,
    /// The top-level columns.
    pub fields: Vec<Field>,
    /// `type`, which is always `struct`, and keys such as `identifier-field-ids`.
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// A top-level column, or a field of a struct.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Field {
    /// Unique in the table, and never reused. Data files refer to columns by id.
    pub id: i32,
    /// Unique within its struct.
    pub name: String,
    /// Whether null is forbidden.
    pub required: bool,
    /// The type of its values.
    #[serde(rename = "type")]
    pub field_type: Type,
    /// Keys such as `doc`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The type of a column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Type {
    /// A type without fields.
    Primitive(Primitive),
    /// A struct, a list or a map.
    Nested(Nested),
}

/// A type that contains other columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase", rename_all_fields = "kebab-case")]
pub enum Nested {
    /// Named fields.
    Struct {
        /// The fields in their order.
        fields: Vec<Field>,
    },
    /// Any number of elements.
    List {
        /// The field id of the elements.
        element_id: i32,
        /// The type of the elements.
        element: Box<Type>,
        /// Whether null elements are forbidden.
        element_required: bool,
    },
    /// Any number of entries, whose keys are unique and never null.
    Map {
        /// The field id of the keys.
        key_id: i32,
        /// The type of the keys.
        key: Box<Type>,
        /// The field id of the values.
        value_id: i32,
        /// The type of the values.
        value: Box<Type>,
        /// Whether null values are forbidden.
        value_required: bool,
    },
}

/// A type without fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Primitive {
    /// True or false.
    Boolean,
    /// A signed integer of 32 bits.
    Int,
    /// A signed integer of 64 bits.
    Long,
    /// A floating-point number of 32 bits.
    Float,
    /// A floating-point number of 64 bits.
    Double,
    /// A fixed-point number.
    Decimal {
        /// The number of digits, from 1 to 38.
        precision: u8,
        /// The digits after the point.
        scale: u8,
    },
    /// Days since 1970.
    Date,
    /// Microseconds since 1970, without a time zone.
    Timestamp,
    /// Microseconds since 1970 in UTC.
    Timestamptz,
    /// Text in UTF-8.
    String,
    /// Any bytes.
    Binary,
    /// A type that the capture never writes, such as `time`, `uuid` or `fixed[16]`.
    Other(String),
}

impl TableSchema {
    /// The schema with which every table is created. It has only the struct `_kafka`.
    pub fn initial() -> Self {
        let field = |id, name, primitive| Field::optional(id, name, Type::Primitive(primitive));
        let header = vec![field(12, "key", Primitive::String), field(13, "value", Primitive::Binary)];
        let element = Box::new(Type::Nested(Nested::Struct { fields: header }));
        let headers = Type::Nested(Nested::List { element_id: 11, element, element_required: false });
        let fields = vec![
            field(2, "partition", Primitive::Int),
            field(3, "offset", Primitive::Long),
            field(4, "leader_epoch", Primitive::Int),
            field(5, "timestamp", Primitive::Timestamptz),
            field(6, "key", Primitive::Binary),
            Field::optional(7, "headers", headers),
            field(8, "schema_id", Primitive::Int),
            field(9, "error", Primitive::String),
            field(10, "raw", Primitive::Binary),
        ];
        Self {
            schema_id: 0,
            fields: vec![Field::optional(1, KAFKA_COLUMN, Type::Nested(Nested::Struct { fields }))],
            other: Map::from_iter([("type".to_owned(), "struct".into())]),
        }
    }

    /// The field at a path of names that leads only through structs.
    pub fn find(&self, path: &[&str]) -> Option<&Field> {
        let (first, rest) = path.split_first()?;
        let column = self.fields.iter().find(|field| field.name == *first)?;
        rest.iter().try_fold(column, |parent, name| parent.field_type.field(name))
    }

    /// The highest field id of this version. A table that has dropped a column may have assigned higher ones.
    pub fn highest_id(&self) -> i32 {
        self.all_columns().iter().map(|(id, _)| *id).max().unwrap_or(0)
    }

    /// The ids and types of the columns on all levels.
    pub(crate) fn all_columns(&self) -> Vec<(i32, &Type)> {
        with_descendants(self.fields.iter().map(|field| (field.id, &field.field_type)).collect())
    }
}

/// Adds the ids and types of all columns within these.
pub(crate) fn with_descendants(mut all: Vec<(i32, &Type)>) -> Vec<(i32, &Type)> {
    let mut next = 0;
    while let Some(&(_, column_type)) = all.get(next) {
        match column_type {
            Type::Primitive(_) => {}
            Type::Nested(Nested::Struct { fields }) => {
                all.extend(fields.iter().map(|field| (field.id, &field.field_type)));
            }
            Type::Nested(Nested::List { element_id, element, .. }) => all.push((*element_id, element)),
            Type::Nested(Nested::Map { key_id, key, value_id, value, .. }) => {
                all.extend([(*key_id, &**key), (*value_id, &**value)]);
            }
        }
        next += 1;
    }
    all
}

impl Field {
    /// A field that may be null.
    pub fn optional(id: i32, name: &str, field_type: Type) -> Self {
        Self { id, name: name.to_owned(), required: false, field_type, other: Map::new() }
    }
}

impl Type {
    /// The field of a struct.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        let Self::Nested(Nested::Struct { fields }) = self else { return None };
        fields.iter().find(|field| field.name == name)
    }

    /// Whether a field, an element or a value of this type is required. The capture fills no such column.
    pub(crate) fn forbids_null_parts(&self) -> bool {
        match self {
            Self::Primitive(_) => false,
            Self::Nested(Nested::Struct { fields }) => fields.iter().any(|field| field.required),
            Self::Nested(Nested::List { element_required, .. }) => *element_required,
            Self::Nested(Nested::Map { value_required, .. }) => *value_required,
        }
    }
}

impl Primitive {
    /// The types without parameters.
    pub(crate) const PLAIN: [Self; 10] = [
        Self::Boolean,
        Self::Int,
        Self::Long,
        Self::Float,
        Self::Double,
        Self::Date,
        Self::Timestamp,
        Self::Timestamptz,
        Self::String,
        Self::Binary,
    ];

    /// A decimal, if its parameters are valid.
    pub(crate) fn decimal(precision: i32, scale: i32) -> Option<Self> {
        let is_valid = (1..=38).contains(&precision) && (0..=precision).contains(&scale);
        is_valid.then_some(Self::Decimal { precision: precision as u8, scale: scale as u8 })
    }

    /// Whether Iceberg lets a column change from this type to a wider one.
    pub(crate) fn promotes_to(&self, wider: &Self) -> bool {
        match (self, wider) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => true,
            (Self::Decimal { precision, scale }, Self::Decimal { precision: more_digits, scale: same_scale }) => {
                precision < more_digits && scale == same_scale
            }
            _ => false,
        }
    }

    /// The name of the type, without the parameters of a decimal.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Decimal { .. } => "decimal",
            Self::Date => "date",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
            Self::String => "string",
            Self::Binary => "binary",
            Self::Other(name) => name,
        }
    }

    fn parse_decimal(text: &str) -> Option<Self> {
        let (precision, scale) = text.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
        Self::decimal(precision.trim().parse().ok()?, scale.trim().parse().ok()?)
    }
}

impl From<String> for Primitive {
    fn from(text: String) -> Self {
        let known = Self::PLAIN.into_iter().find(|primitive| primitive.name() == text);
        known.or_else(|| Self::parse_decimal(&text)).unwrap_or(Self::Other(text))
    }
}

impl From<Primitive> for String {
    fn from(primitive: Primitive) -> Self {
        primitive.to_string()
    }
}

impl fmt::Display for Primitive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(formatter, "decimal({precision}, {scale})"),
            _ => formatter.write_str(self.name()),
        }
    }
}
