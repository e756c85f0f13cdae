// SPDX-License-Identifier: Apache-2.0
//! Fetches records for requests, consumer instances and event streams, within bounded memory.
//!
//! All readers of a session share the metadata and a few connections. A reader sends a fetch that does not wait for new
//! records, converts the response at once, and keeps only its positions. A single long poll per broker notifies the
//! readers when a partition has grown. An idle or slow reader therefore holds neither a connection nor a batch.

mod drain;
mod layout;
mod leader;
mod page;
mod reader;
mod session;
mod v2;

pub(crate) use page::{Encoder, Page};
pub(crate) use reader::{MAX_FETCH_BYTES, Next, Reader};
pub(crate) use session::{current_layout, layout};
pub(crate) use v2::{Polled, SKIP_TIMEOUT, poll, respond};
