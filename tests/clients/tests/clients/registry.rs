// SPDX-License-Identifier: Apache-2.0
//! The schema registry with real clients, and its formats against their reference libraries: `make check-registry`.

mod avro;
pub(crate) mod clients;
mod faults;
mod hostile;
mod json_schema;
pub(crate) mod program;
mod protobuf;
mod python;
mod validation;
mod xsd;
