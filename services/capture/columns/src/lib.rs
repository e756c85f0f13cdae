// SPDX-License-Identifier: Apache-2.0
//! Turns records into the rows of a table.

mod schema;

pub use schema::{Field, KAFKA_COLUMN, Nested, PARTITION_FIELD, Primitive, TableSchema, Type};
