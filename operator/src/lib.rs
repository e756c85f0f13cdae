// SPDX-License-Identifier: Apache-2.0
//! The Kubernetes operator, which reconciles Odradek's custom resources. It is a library so that the tests run the same
//! code as the `odradek-operator` binary.
//!
//! Every resource is reconciled in the same steps: `fetch` -> `validate` -> `build`/`plan` -> `apply` -> `status`. This
//! crate does the I/O, such as reading and writing Kubernetes objects. The decisions are made in `odradek-plan`.
//!
//! Start reading at `run`, which the binary calls. Then read `controllers`, which sets up the watches, and `cluster`,
//! which reconciles a `Cluster`.

pub mod api_client;
pub mod apply;
pub mod backoff;
pub mod broker_access;
pub mod caches;
pub mod calls;
pub mod capture;
pub mod cluster;
pub mod connect;
pub mod connect_workers;
mod connector;
pub mod context;
pub mod controllers;
pub mod election;
mod group;
pub mod http;
pub mod live_cluster;
mod managed;
pub mod metrics;
mod mirror;
pub mod options;
mod owned_objects;
pub mod planted;
mod random;
pub mod reconcile_error;
pub mod resource_writes;
pub mod run;
mod team;
mod topic;
pub mod triggers;
pub mod unreadable;
pub mod user;
mod user_list;
