// SPDX-License-Identifier: Apache-2.0
//! The REST proxy: records over HTTP, by Confluent's APIs v2 and v3, and by Odradek's own under `/api/v1`.
//!
//! `server` admits a request, and a handler of `api` gets it as a `Call`. State belongs to the replica (`Proxy`), to a
//! principal (`Account`), or to one password or token (`Caller`). All that a caller can make the proxy hold counts in `limits`.
//!
//! Has no permissions of its own: each request reaches the brokers with the account of its caller. Must not depend on a
//! command line, on files, on Kubernetes, or on how a broker works.

mod account;
mod administration;
mod api;
mod call;
mod consumers;
mod error;
mod fetch;
mod formats;
mod limits;
mod metadata;
mod metrics;
mod options;
mod planted;
mod produce;
mod proxy;
mod queues;
mod reading;
mod replicas;
mod routes;
mod server;

#[doc(hidden)]
pub use consumers::fuzz_instance_record;
pub use limits::MEMORY_BYTES;
pub use options::{DEFAULT_INSTANCE_TOPIC, Dialect, Options};
pub use planted::Planted;
#[doc(hidden)]
pub use produce::fuzz_write;
#[doc(hidden)]
pub use queues::fuzz_receipt;
#[doc(hidden)]
pub use reading::fuzz_event_id;
pub use server::start;
