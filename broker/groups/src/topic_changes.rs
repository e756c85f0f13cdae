// SPDX-License-Identifier: Apache-2.0
//! The topics that have changed recently, so that a group does not have to compare all its topics after each change.

use std::collections::VecDeque;
use std::sync::Arc;

/// Groups look at each heartbeat, so at least every 5 s by default. That is enough for 200 new topics a second.
const MAX_NAMES: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct TopicChanges {
    /// The latest last.
    names: VecDeque<Arc<str>>,
    version: u64,
}

impl TopicChanges {
    /// Rises with each change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// `None` stands for any topics.
    pub(crate) fn add(&mut self, topics: Option<&[Arc<str>]>) {
        if let Some(topics) = topics.filter(|topics| topics.len() <= MAX_NAMES) {
            self.names.drain(..(self.names.len() + topics.len()).saturating_sub(MAX_NAMES));
            self.names.extend(topics.iter().cloned());
            self.version += topics.len() as u64;
        } else {
            self.names.clear();
            self.version += 1;
        }
    }

    /// `None` if the changes after this version are not all known.
    pub(crate) fn since(&self, version: u64) -> Option<impl Iterator<Item = &Arc<str>>> {
        let count = usize::try_from(self.version - version).ok()?;
        Some(self.names.range(self.names.len().checked_sub(count)?..))
    }
}
