// SPDX-License-Identifier: Apache-2.0
//! Appends the records of a topic to an Apache Iceberg table exactly once, and maintains that table.
//!
//! Start with [`Table`]. `docs/protocol/tables.md` states the rules, and why they are safe.
//!
//! | part | modules |
//! |---|---|
//! | Iceberg's formats, in version 2 | `metadata`, `change`, `manifest`, `avro` |
//! | ports and their adapters | `environment`, `storage`, `catalog`, `store_catalog`, `rest_catalog` |
//! | the commit protocol | `position`, `file_name`, `table`, `draft`, `schema_change`, `append` |
//! | tables with one row for each key | `mode`, `keys`, `key_changes`, `index` |
//! | merging, expiry and deletion | `maintenance` |
//!
//! The crate starts no tasks, and gets the time and random numbers from its [`Environment`]. Any future may be dropped or paused
//! at any point. It must not depend on Kafka's protocol.

mod append;
mod avro;
mod catalog;
mod change;
mod draft;
mod environment;
mod error;
mod file_name;
mod index;
mod key_changes;
mod keys;
mod maintenance;
mod manifest;
mod metadata;
mod mode;
mod partition_position;
mod planted;
mod position;
mod rest_catalog;
mod schema_change;
mod storage;
mod store_catalog;
mod table;

pub use append::{Append, Outcome};
pub use catalog::Catalog;
pub use change::{NewTable, Requirement, Update};
pub use environment::{BoxFuture, Environment};
pub use error::{Error, ErrorKind};
pub use key_changes::KeyChanges;
pub use keys::{KeyHash, KeyHasher, Version};
pub use maintenance::{Maintained, Maintenance};
pub use manifest::{
    Content, DataFile, Entry, Manifest, ManifestWriter, Status, encode_manifest_list, parse_manifest,
    parse_manifest_list,
};
pub use metadata::{MAIN_BRANCH, PartitionField, PartitionSpec, Reference, Snapshot, TableMetadata};
pub use mode::Mode;
pub use partition_position::{EpochRange, Fingerprint, LostRecords, PartitionPosition, Recognition, SeenRecord};
pub use planted::PlantedBug;
pub use position::{Position, ScanState};
pub use rest_catalog::{RestCatalog, RestConfig, TokenSource};
pub use storage::{Storage, topic_directory};
pub use store_catalog::StoreCatalog;
pub use table::{Limits, Table, TableConfig};
