// SPDX-License-Identifier: Apache-2.0
//! Decodes values into typed fields, for programs that store them in columns.

use std::sync::Arc;

use crate::budget::Budget;
use crate::error::Error;
use crate::schema::{Parsed, Schema};
use crate::shape::{Shape, ShapeBuilder, ShapeKind};
use crate::visitor::{Coverage, Output, Value};

/// A schema with the [`Shape`] of its values.
#[derive(Debug)]
pub struct FieldReader {
    schema: Arc<Schema>,
    message: usize,
    shape: Shape,
}

impl FieldReader {
    /// Describes the values of a schema. `message` is a result of [`Schema::message_of`].
    ///
    /// # Errors
    /// Returns [`Error::TooLarge`] if the schema has too many fields, and [`Error::Invalid`] if it lacks the message.
    /// Also fails if its references are nested too deeply or `budget` runs out.
    pub fn new(schema: Arc<Schema>, message: usize, budget: &mut Budget) -> Result<Self, Error> {
        let shape = ShapeBuilder::new(budget).add(|builder| match &schema.0 {
            Parsed::Avro(schema) => schema.describe(builder),
            Parsed::Json(schema) => schema.describe(builder),
            Parsed::Protobuf(schema) => schema.describe(message, builder),
            Parsed::Xsd(_) => Ok(ShapeKind::String),
        })?;
        Ok(Self { schema, message, shape })
    }

    /// The root of the tree of fields.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Decodes the same bytes as [`Schema::decode`], and calls `visitor` with each part and the id of its shape.
    ///
    /// Avro is decoded without an allocation for each value. The other formats are first split into their fields.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the bytes cannot be decoded, or if a part does not fit its shape. Also fails if
    /// the value is nested too deeply or `budget` runs out. The visitor may have seen some parts by then.
    pub fn read(
        &self,
        bytes: &[u8],
        budget: &mut Budget,
        visitor: &mut dyn FnMut(usize, Value<'_>),
    ) -> Result<Coverage, Error> {
        let mut output = Output { visitor, coverage: Coverage::Complete };
        let text = || str::from_utf8(bytes).map_err(|error| Error::invalid(error.to_string()));
        match &self.schema.0 {
            Parsed::Avro(schema) => schema.visit(&self.shape, bytes, &mut output, budget),
            Parsed::Json(_) => crate::json_schema::visit(&self.shape, text()?, &mut output, budget),
            Parsed::Protobuf(schema) => schema.visit(self.message, &self.shape, bytes, &mut output, budget),
            Parsed::Xsd(_) => output.emit(&self.shape, Value::Text(text()?), budget),
        }?;
        Ok(output.coverage)
    }
}
