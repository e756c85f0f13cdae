// SPDX-License-Identifier: Apache-2.0
//! The schema registry with real clients, and its formats against their reference libraries: `make check-registry`.

mod avro;
mod clients;
mod faults;
mod hostile;
mod json_schema;
mod program;
mod protobuf;
mod python;
mod validation;
mod xsd;
