// SPDX-License-Identifier: Apache-2.0
//! The Parquet schema of a table, by Iceberg's "Appendix A: Format-specific Requirements".
//!
//! Every column except the key of a map is optional. Columns that the capture cannot fill, such as a `uuid` that
//! another program has added, are left out, and readers take them for null.

use std::collections::BTreeSet;
use std::sync::Arc;

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::{Type as Node, TypePtr};

use crate::error::Error;
use crate::schema::{Field, Nested, Primitive, TableSchema, Type};

pub(super) struct Layout {
    pub(super) root: TypePtr,
    pub(super) leaves: Vec<Leaf>,
    /// The ids in the table's schema that the file lacks.
    omitted: BTreeSet<i32>,
    last_column_id: i32,
}

/// A primitive column of a file.
pub(super) struct Leaf {
    /// From the top-level column to the leaf itself.
    pub(super) path: Vec<Step>,
    pub(super) primitive: Primitive,
}

/// A column on the way to a leaf, with the levels at which it is present.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Step {
    pub(super) id: i32,
    pub(super) definition: i16,
    pub(super) repetition: i16,
}

impl Layout {
    pub(super) fn new(schema: &TableSchema, last_column_id: i32) -> Result<Self, Error> {
        let root = Arc::new(Node::group_type_builder("table").with_fields(field_nodes(&schema.fields)).build()?);
        let leaves = leaves(&root)?;
        let mut omitted: BTreeSet<_> = schema.all_columns().iter().map(|(id, _)| *id).collect();
        for step in leaves.iter().flat_map(|leaf| &leaf.path) {
            omitted.remove(&step.id);
        }
        Ok(Self { root, leaves, omitted, last_column_id })
    }

    /// Checks that no values of this column get lost, unless the table has dropped the column.
    pub(super) fn check_keeps(&self, id: i32) -> Result<(), Error> {
        if id > self.last_column_id || self.omitted.contains(&id) { Err(Error::Column(id)) } else { Ok(()) }
    }
}

impl Leaf {
    pub(super) fn last(&self) -> Step {
        *self.path.last().expect("a path includes its leaf")
    }
}

fn field_nodes(fields: &[Field]) -> Vec<TypePtr> {
    let optional = fields.iter().filter(|field| !field.required);
    optional.filter_map(|field| node(&field.name, field.id, &field.field_type, Repetition::OPTIONAL)).collect()
}

fn node(name: &str, id: i32, column_type: &Type, repetition: Repetition) -> Option<TypePtr> {
    let group =
        |name, repetition, fields| Node::group_type_builder(name).with_repetition(repetition).with_fields(fields);
    let repeated = |name, fields| Arc::new(group(name, Repetition::REPEATED, fields).build().expect("a plain group"));
    let (logical, fields) = match column_type {
        Type::Primitive(primitive) => return primitive_node(name, id, primitive, repetition),
        _ if column_type.forbids_null_parts() => return None,
        Type::Nested(Nested::Struct { fields }) => (None, Some(field_nodes(fields)).filter(|nodes| !nodes.is_empty())?),
        Type::Nested(Nested::List { element_id, element, .. }) => {
            let element = node("element", *element_id, element, Repetition::OPTIONAL)?;
            (Some(LogicalType::List), vec![repeated("list", vec![element])])
        }
        Type::Nested(Nested::Map { key_id, key, value_id, value, .. }) => {
            let key = node("key", *key_id, key, Repetition::REQUIRED)?;
            let value = node("value", *value_id, value, Repetition::OPTIONAL)?;
            (Some(LogicalType::Map), vec![repeated("key_value", vec![key, value])])
        }
    };
    let built = group(name, repetition, fields).with_logical_type(logical).with_id(Some(id)).build();
    Some(Arc::new(built.expect("a struct, a list or a map")))
}

fn primitive_node(name: &str, id: i32, primitive: &Primitive, repetition: Repetition) -> Option<TypePtr> {
    let (physical, logical) = storage(primitive)?;
    let mut builder = Node::primitive_type_builder(name, physical).with_logical_type(logical);
    if let Primitive::Decimal { precision, scale } = *primitive {
        builder = builder.with_precision(precision.into()).with_scale(scale.into());
        if physical == Physical::FIXED_LEN_BYTE_ARRAY {
            builder = builder.with_length(decimal_bytes(precision) as i32);
        }
    }
    builder.with_repetition(repetition).with_id(Some(id)).build().ok().map(Arc::new)
}

fn storage(primitive: &Primitive) -> Option<(Physical, Option<LogicalType>)> {
    Some(match *primitive {
        Primitive::Boolean => (Physical::BOOLEAN, None),
        Primitive::Int => (Physical::INT32, None),
        Primitive::Long => (Physical::INT64, None),
        Primitive::Float => (Physical::FLOAT, None),
        Primitive::Double => (Physical::DOUBLE, None),
        Primitive::Decimal { precision, scale } => {
            let physical = match precision {
                ..=9 => Physical::INT32,
                10..=18 => Physical::INT64,
                19.. => Physical::FIXED_LEN_BYTE_ARRAY,
            };
            (physical, Some(LogicalType::decimal(scale.into(), precision.into())))
        }
        Primitive::Date => (Physical::INT32, Some(LogicalType::Date)),
        Primitive::Timestamp => (Physical::INT64, Some(LogicalType::timestamp(false, TimeUnit::MICROS))),
        Primitive::Timestamptz => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS))),
        Primitive::String => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Primitive::Binary => (Physical::BYTE_ARRAY, None),
        Primitive::Other(_) => return None,
    })
}

/// The fewest bytes that hold this number of digits and a sign.
pub(super) fn decimal_bytes(precision: u8) -> usize {
    (10_u128.pow(precision.into()).ilog2() as usize + 2).div_ceil(8)
}

/// The reverse of [`storage`].
fn primitive_of(node: &Node) -> Option<Primitive> {
    let found = Some((node.get_physical_type(), node.get_basic_info().logical_type_ref().cloned()));
    let decimal = Primitive::decimal(node.get_precision(), node.get_scale());
    Primitive::PLAIN.into_iter().chain(decimal).find(|primitive| storage(primitive) == found)
}

/// The leaves of a schema in the order of the file.
pub(super) fn leaves(root: &Node) -> Result<Vec<Leaf>, Error> {
    let mut leaves = Vec::new();
    add_leaves(root, Step::default(), &mut Vec::new(), &mut leaves)?;
    Ok(leaves)
}

fn add_leaves(group: &Node, outer: Step, path: &mut Vec<Step>, leaves: &mut Vec<Leaf>) -> Result<(), Error> {
    for node in group.get_fields() {
        let info = node.get_basic_info();
        let is_repeated = info.repetition() == Repetition::REPEATED;
        let mut step = Step {
            id: 0,
            definition: outer.definition + i16::from(info.repetition() != Repetition::REQUIRED),
            repetition: outer.repetition + i16::from(is_repeated),
        };
        // The repeated group within a list or a map is no column of the table.
        if is_repeated && node.is_group() {
            add_leaves(node, step, path, leaves)?;
            continue;
        }
        if !info.has_id() {
            return Err(Error::file("a column has no field id"));
        }
        step.id = info.id();
        path.push(step);
        if node.is_group() {
            add_leaves(node, step, path, leaves)?;
        } else {
            let primitive = primitive_of(node).ok_or_else(|| Error::file("a column has an unknown type"))?;
            leaves.push(Leaf { path: path.clone(), primitive });
        }
        path.pop();
    }
    Ok(())
}
