// SPDX-License-Identifier: Apache-2.0
//! Tests of the columns through their public API. Files are read back with the row reader of the crate `parquet`, which
//! shares no code with the merge. The tests of `services/capture` read them with other programs.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod evolution;
mod hostile;
mod merge;
mod projection;
mod random;
mod samples;
mod schema;
mod table;
mod types;
