// SPDX-License-Identifier: Apache-2.0
//! Tests of Iceberg tables, with real stores, real Parquet files and the catalog in a store.
#![allow(clippy::unwrap_used, reason = "the helpers of tests fail by panicking")]

mod commits;
mod formats;
mod keys;
mod maintenance;
mod other_program;
mod positions;
mod rest_catalog;
mod store_catalog;
mod world;
