// SPDX-License-Identifier: Apache-2.0
//! The work that a consumer group hands to a [`Job`](crate::Job): computing a large assignment, or searching for the
//! topics that match a regex.

use super::Snapshot;
use super::regex::Search;
use crate::assignors::Assignor;

#[derive(Clone, Debug)]
pub(crate) enum ConsumerJob {
    Assignment(Box<Snapshot>, Assignor),
    Search(Box<Search>),
}
