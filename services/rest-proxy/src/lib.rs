// SPDX-License-Identifier: Apache-2.0
//! The REST proxy, which reads and writes records over HTTP. It serves Confluent's APIs v2 and v3, and Odradek's own
//! API under `/api/v1`.
//!
//! The `odradek` command runs it by calling `start`. Start reading at `server`, which admits each request and passes it
//! as a `Call` to one of the handlers that `api` lists.
//!
//! State belongs to this replica of the proxy (`Proxy`), to a principal (`Account`), or to a single password or token
//! (`Caller`). Everything that a caller can make the proxy hold is charged to one of the budgets in `limits`.
//!
//! The proxy defines no permissions of its own: each request reaches the brokers with its caller's account. This crate
//! does network I/O, but must not depend on a command line, on files, on Kubernetes, or on the internals of a broker.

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
mod permissions;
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
pub use planted::PlantedBug;
#[doc(hidden)]
pub use produce::fuzz_write;
#[doc(hidden)]
pub use queues::fuzz_receipt;
#[doc(hidden)]
pub use reading::fuzz_event_id;
pub use server::start;
