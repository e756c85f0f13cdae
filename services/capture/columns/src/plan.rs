// SPDX-License-Identifier: Apache-2.0
//! How the values of one schema are decoded, and into which columns.

use std::sync::Arc;

use odradek_registry_formats::{Budget, Coverage, FieldReader, Schema, Shape, ShapeKind, Value};
use serde::de::IgnoredAny;

use crate::error::BadRecord;

/// The work for one value grows with its size, so that a few bytes cannot take a whole default [`Budget`] again and again. The base
/// allows for the longest names of a schema, and a byte for an empty item of a list with 1,000 columns.
const BASE_STEPS: usize = 500_000;
const STEPS_OF_A_BYTE: usize = 1000;

/// What the values of records contain.
#[derive(Debug, Clone)]
pub enum Source {
    /// Any bytes, for the column `value`.
    Bytes,
    /// JSON without a schema. Its text goes into the column `value` unchanged.
    Json,
    /// Values of a registered schema.
    Schema {
        /// The schema with which the records were written.
        schema: Arc<Schema>,
        /// The result of [`Schema::message_of`] for these records.
        message: usize,
    },
}

/// Decodes the values of one [`Source`] into the columns of one table. It stays valid when the table gets wider.
#[derive(Debug)]
pub struct Plan {
    pub(crate) decoder: Decoder,
    /// By the id of the shape. A record at the root has no column, because its fields are the top-level columns.
    pub(crate) targets: Vec<Option<Target>>,
}

/// Where the values of one shape go.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    /// The field id of the column.
    pub(crate) column: i32,
    /// The id of the enclosing shape, unless the column is at the top level.
    pub(crate) parent: Option<usize>,
    /// The columns within this one, on all levels. The table may have more of them than the shape.
    pub(crate) width: usize,
}

#[derive(Debug)]
pub(crate) enum Decoder {
    Bytes,
    Json,
    Fields(FieldReader),
}

impl Decoder {
    pub(crate) fn new(source: &Source) -> Result<Self, BadRecord> {
        Ok(match source {
            Source::Bytes => Self::Bytes,
            Source::Json => Self::Json,
            Source::Schema { schema, message } => Self::Fields(
                FieldReader::new(Arc::clone(schema), *message, &mut Budget::default())
                    .map_err(|error| BadRecord(format!("the schema cannot be turned into columns: {error}")))?,
            ),
        })
    }

    pub(crate) fn shape(&self) -> &Shape {
        static BYTES: Shape = Shape { id: 0, size: 1, kind: ShapeKind::Bytes };
        static JSON: Shape = Shape { id: 0, size: 1, kind: ShapeKind::Json };
        match self {
            Self::Bytes => &BYTES,
            Self::Json => &JSON,
            Self::Fields(reader) => reader.shape(),
        }
    }

    pub(crate) fn read(
        &self,
        payload: &[u8],
        visitor: &mut dyn FnMut(usize, Value<'_>),
    ) -> Result<Coverage, BadRecord> {
        match self {
            Self::Bytes => visitor(0, Value::Bytes(payload)),
            Self::Json => {
                let invalid = |error: &dyn std::error::Error| BadRecord(format!("the value is not JSON: {error}"));
                let text = str::from_utf8(payload).map_err(|error| invalid(&error))?;
                // Skipping a value needs no recursion, and at most a byte of memory for each byte of input.
                serde_json::from_str::<IgnoredAny>(text).map_err(|error| invalid(&error))?;
                visitor(0, Value::Text(text));
            }
            Self::Fields(reader) => {
                let steps = (BASE_STEPS + STEPS_OF_A_BYTE * payload.len()).min(Budget::MAX_STEPS);
                return Ok(reader.read(payload, &mut Budget::new(steps), visitor)?);
            }
        }
        Ok(Coverage::Complete)
    }
}
