// SPDX-License-Identifier: Apache-2.0
//! The work of a consumer group for a [`Job`](crate::Job).

use super::Snapshot;
use super::regex::Search;
use crate::assignors::Assignor;

#[derive(Clone, Debug)]
pub(crate) enum ConsumerJob {
    Assignment(Box<Snapshot>, Assignor),
    Search(Box<Search>),
}
