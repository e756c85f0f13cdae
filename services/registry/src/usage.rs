// SPDX-License-Identifier: Apache-2.0
//! Tracks the store's memory use per topic, so that an account with permission for one topic cannot fill the whole
//! registry.

use rpds::RedBlackTreeMapSync;

use crate::subject::Subject;

/// Bytes by [`Subject::topic`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage(RedBlackTreeMapSync<String, usize>);

impl Usage {
    pub(crate) fn get(&self, topic: &str) -> usize {
        self.0.get(topic).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, subject: &Subject, bytes: usize) {
        let topic = subject.topic();
        let sum = self.get(&topic) + bytes;
        self.0.insert_mut(topic, sum);
    }

    /// Takes back one [`Self::add`].
    pub(crate) fn subtract(&mut self, subject: &Subject, bytes: usize) {
        let topic = subject.topic();
        match self.get(&topic) - bytes {
            0 => _ = self.0.remove_mut(&topic),
            rest => self.0.insert_mut(topic, rest),
        }
    }
}
