// SPDX-License-Identifier: Apache-2.0
//! Tests of the formats through their public API. `tests/clients` compares them with the reference libraries.

mod avro;
mod changes;
mod json;
mod json_schema;
mod protobuf;
mod tags;
mod xsd;
