// SPDX-License-Identifier: Apache-2.0
//! Tiered storage (KIP-405): the format of objects, and the decisions about uploads, reads, retention and deletion.
//!
//! An *object* stores the batches of one range of offsets, followed by a footer. Each object of a partition continues the
//! previous one, so together they form a *chain*. The metadata names the newest object, the *head*, and the
//! [`ObjectList`] in the head's footer leads to all others.
//!
//! Start with [`ObjectBuilder`], which writes an object, and with [`FooterHeader`], which describes the layout. All bytes
//! from a bucket are untrusted.
//!
//! The crate does no I/O; `odradek-tiering-tasks` runs it. It must not depend on a store, on tokio or on protocol messages.

mod blocks;
pub mod bucket_manager;
mod codec;
mod error;
mod footer;
mod index;
pub mod keys;
mod list;
pub mod merge;
mod object;
mod packing;
mod planted;
pub mod reads;
pub mod retention;
pub mod shortening;
pub mod substitute;
#[cfg(test)]
mod tests;
pub mod upload;
pub mod uploader;

pub use blocks::{Blocks, RemoteBatches, SearchOutcome};
pub use error::{FormatError, RemoteError};
pub use footer::{FOOTER_READ_BYTES, Footer, FooterHeader, FooterState, TRAILER_BYTES};
pub use index::ObjectIndex;
pub use list::{ListItem, NearestList, ObjectList};
pub use object::{ObjectBuilder, decode_object, rebind_object};
pub use planted::PlantedBug;
