// SPDX-License-Identifier: Apache-2.0
//! Frameworks that process records in transactions. They fail or are killed, and their outputs must be exact.

mod connect;
mod flink;
pub(crate) mod spring;
