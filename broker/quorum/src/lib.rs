// SPDX-License-Identifier: Apache-2.0
//! Coordination of brokers: the controller Lease, the metadata quorum, and the identity of data folders.
//!
//! - [`ControllerLease`]: the port to the controller Lease, which is only changed by compare-and-set.
//!   [`InProcessLease`] and [`FileLease`] are the local implementations; `odradek-quorum-kubernetes` has the
//!   one for Kubernetes.
//! - [`quorum`]: elects the controller and commits the metadata log, as a state machine without I/O.
//! - [`BrokerLock`]: prevents two processes with one broker id, for brokers that share a Lease in a file.
//! - [`DataFolder`]: the identity of a data folder (`odradek-meta.json`), and its lock.
//!
//! The crate must not depend on the content of the metadata, the wire protocol, tokio or clocks. Calls block. An
//! implementation that leaves the process returns within a deadline of its own.

mod broker_lock;
mod checksum;
mod data_folder;
mod lease;
pub mod quorum;

pub use broker_lock::{BrokerLock, BrokerLockError};
pub use data_folder::{DataFolder, DataFolderError, FORMAT_VERSION, IDENTITY_FILE, Identity};
pub use lease::{
    ControllerLease, FileLease, InProcessLease, LeaseChange, LeaseError, LeaseView, ViewOrder, WriteOutcome,
};
