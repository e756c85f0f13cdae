// SPDX-License-Identifier: Apache-2.0
//! Fuzz targets for everything that a broker or a service reads from the network or from a disk. `make fuzz`
//! runs them under libFuzzer; `make test` replays the inputs in `tests/fuzz/corpus`.
//!
//! A target panics if the product does, or if one of the properties in the target's module does not hold. Most targets
//! start from valid data and let the input edit it, and they repair checksums: random bytes would end at the first check.

#![allow(clippy::missing_errors_doc, reason = "only tests call these functions, and any error fails the test")]

mod api_keys;
pub mod batches;
pub mod client_metrics;
mod edits;
pub mod frames;
pub mod group_journal;
pub mod log_files;
pub mod manifests;
pub mod message_sets;
pub mod metadata_log;
pub mod mirror_requests;
pub mod proxy_state;
pub mod proxy_writes;
pub mod replica_ids;
pub mod requests;
pub mod sasl;
pub mod schema_records;
pub mod schema_values;
pub mod schemas;
pub mod share_journal;
pub mod table_keys;
pub mod table_rows;
pub mod tiered_objects;

use arbitrary::Unstructured;

/// Checks one input. An error means that the input is too short for a decision, which is no finding.
pub type Target = fn(&mut Unstructured<'_>) -> arbitrary::Result<()>;

/// The targets, by the names of their programs and of their folders in `tests/fuzz/corpus`.
pub const TARGETS: [(&str, Target); 21] = [
    ("batches", batches::check),
    ("client_metrics", client_metrics::check),
    ("frames", frames::check),
    ("group_journal", group_journal::check),
    ("log_files", log_files::check),
    ("manifests", manifests::check),
    ("message_sets", message_sets::check),
    ("metadata_log", metadata_log::check),
    ("mirror_requests", mirror_requests::check),
    ("proxy_state", proxy_state::check),
    ("proxy_writes", proxy_writes::check),
    ("replica_ids", replica_ids::check),
    ("requests", requests::check),
    ("sasl", sasl::check),
    ("schema_records", schema_records::check),
    ("schema_values", schema_values::check),
    ("schemas", schemas::check),
    ("share_journal", share_journal::check),
    ("table_keys", table_keys::check),
    ("table_rows", table_rows::check),
    ("tiered_objects", tiered_objects::check),
];

/// Runs a target with one input.
///
/// # Panics
/// On a finding.
pub fn run(target: Target, input: &[u8]) {
    let _: arbitrary::Result<()> = target(&mut Unstructured::new(input));
}
