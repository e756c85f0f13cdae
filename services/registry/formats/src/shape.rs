// SPDX-License-Identifier: Apache-2.0
//! Describes the values of a schema as a finite tree of typed fields, in the same terms for all formats.

use std::collections::HashSet;

use crate::budget::Budget;
use crate::error::Error;

/// The levels of a tree; deeper parts are [`ShapeKind::Json`]. A table's schema takes three levels of JSON for each,
/// and common parsers read 128.
pub const MAX_SHAPE_DEPTH: usize = 16;

/// The shapes in one tree: enough for 1,000 fields with a list and a record around each. A type that is used in several
/// places counts each time, so a short schema can have a huge tree.
const MAX_SHAPES: usize = 4000;

/// The type of a value, or of a part of it. Every value except the key of a map may be null.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shape {
    /// The position in its tree, in pre-order. The root has the id 0.
    pub id: usize,
    /// The number of shapes in this subtree, including this one.
    pub size: usize,
    /// The type.
    pub kind: ShapeKind,
}

/// The types that the formats have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShapeKind {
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
    /// A day in the years 1 to 9999.
    Date,
    /// A time in the years 1 to 9999.
    Timestamp {
        /// Whether it is an instant, and not the reading of a local clock.
        is_utc: bool,
        /// The digits after the seconds that the encoding can hold.
        fraction_digits: u8,
    },
    /// Text. This includes enums, UUIDs, decimals of more than 38 digits, and XML documents.
    String,
    /// Any bytes.
    Bytes,
    /// The JSON text of a value without a finite tree of fields, such as a recursive or an empty record.
    Json,
    /// At least one field. An Avro union of several types has a field for each of them.
    Record(Vec<ShapeField>),
    /// Any number of items.
    List(Box<Shape>),
    /// Any number of entries, each with a unique key and a value.
    Map(Box<Shape>, Box<Shape>),
}

/// A field of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShapeField {
    /// Unique within its record.
    pub name: String,
    /// The earlier names of an Avro field.
    pub aliases: Vec<String>,
    /// For Protobuf, the full name of the message and the number of the field.
    pub number: Option<(String, u32)>,
    /// The type of its values.
    pub shape: Shape,
}

impl ShapeField {
    /// A field that has neither aliases nor a number.
    pub fn named(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), aliases: Vec::new(), number: None, shape }
    }
}

/// Numbers the shapes of one tree, and bounds its size.
pub(crate) struct ShapeBuilder<'a> {
    pub(crate) budget: &'a mut Budget,
    next_id: usize,
    /// The level of the shape that is being built. The root has level 1.
    depth: usize,
}

impl<'a> ShapeBuilder<'a> {
    pub(crate) fn new(budget: &'a mut Budget) -> Self {
        Self { budget, next_id: 0, depth: 0 }
    }

    /// Builds a shape. `describe` builds its children in their order.
    pub(crate) fn add(&mut self, describe: impl FnOnce(&mut Self) -> Result<ShapeKind, Error>) -> Result<Shape, Error> {
        let id = self.next_id;
        if id == MAX_SHAPES {
            return Err(Error::TooLarge(format!("the schema has more than {MAX_SHAPES} fields on all levels")));
        }
        self.next_id += 1;
        self.depth += 1;
        let kind = describe(self)?;
        self.depth -= 1;
        Ok(Shape { id, size: self.next_id - id, kind })
    }

    /// Builds a field, and pays for its name.
    pub(crate) fn add_field(
        &mut self,
        name: &str,
        describe: impl FnOnce(&mut Self) -> Result<ShapeKind, Error>,
    ) -> Result<ShapeField, Error> {
        self.budget.spend_bytes(size_of::<ShapeField>() + name.len())?;
        Ok(ShapeField::named(name, self.add(describe)?))
    }

    /// Whether the current shape may have children.
    pub(crate) fn has_depth_left(&self) -> bool {
        self.depth < MAX_SHAPE_DEPTH
    }

    /// Whether the current shape may show the fields of the type `start`. `parts` lists the types that a type uses.
    ///
    /// A type that contains itself is only expanded at the root. If each were expanded until it repeats, a few types
    /// that use each other would have more paths than a tree may hold.
    pub(crate) fn can_expand(&mut self, start: usize, parts: impl Fn(usize) -> Vec<usize>) -> Result<bool, Error> {
        if self.depth == 1 || !self.has_depth_left() {
            return Ok(self.depth == 1);
        }
        let (mut pending, mut seen) = (vec![start], HashSet::new());
        while let Some(next) = pending.pop() {
            let parts = parts(next);
            self.budget.spend(1 + parts.len())?;
            if parts.contains(&start) {
                return Ok(false);
            }
            pending.extend(parts.into_iter().filter(|part| seen.insert(*part)));
        }
        Ok(true)
    }
}
