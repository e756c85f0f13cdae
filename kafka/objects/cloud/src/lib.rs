// SPDX-License-Identifier: Apache-2.0
//! The object store for Amazon S3 and compatible servers, Google Cloud Storage and Azure Blob Storage.
//!
//! The library `object_store` builds and signs the requests, and gets the tokens of workload identity. It sends everything
//! through `transport`, which bounds each response and turns a failed one into our own error. So the library never sees
//! the body of an error, in which a store may repeat credentials. `store` adds retries and the timeout, and builds another
//! `client` whenever the `credentials` have changed. `features` and `listing` deal with servers that differ from Amazon's.
//!
//! This is the only crate that uses `object_store`. It must not depend on the content of objects, or on the broker.

mod client;
mod credentials;
mod failure;
mod features;
mod listing;
mod store;
mod transport;

pub use store::CloudStore;
