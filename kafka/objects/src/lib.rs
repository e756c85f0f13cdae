// SPDX-License-Identifier: Apache-2.0
//! The port to an object store, its configuration, and the adapters that need no network.
//!
//! Start with [`ObjectStore`]. It has three adapters, whose constructors do no I/O and cannot fail:
//!
//! | store | adapter |
//! |---|---|
//! | `file://` | `DirectoryStore::new(path)` |
//! | `s3://`, `gs://`, `az://` | `odradek_objects_cloud::CloudStore::new(config)` |
//! | tests and the simulation | `MemoryStore::new(seed)` |
//!
//! The crate must not depend on the content of objects, on the broker, or on an HTTP client.

mod config;
mod directory;
mod error;
mod key;
mod memory;
mod probe;
mod silence;
mod store;

pub use config::{AddressingStyle, BucketUrl, Cloud, InvalidConfig, StoreConfig, StoreUrl, UploadChecksum};
pub use directory::DirectoryStore;
pub use error::{Operation, StoreError, StoreErrorKind, StoreFailure};
pub use key::{check_key, check_prefix};
pub use memory::{MemoryStore, StoreFaults};
pub use probe::probe_conditional_writes;
pub use silence::{Activity, DEFAULT_SILENCE_TIMEOUT, with_default_timeout, with_silence_timeout};
pub use store::{
    MAX_DELETE_KEYS, MAX_PAGE_ITEMS, MAX_READ_BYTES, ObjectInfo, ObjectStore, Page, StoreFuture, check_deletion,
    check_range, has_content,
};
