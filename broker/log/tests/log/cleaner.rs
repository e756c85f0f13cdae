// SPDX-License-Identifier: Apache-2.0
//! Compaction of a log, compared with a model that knows every record.

mod concurrency;
mod crash;
mod history;
mod model;
pub(crate) mod passes;
mod rules;
