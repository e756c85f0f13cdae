// SPDX-License-Identifier: Apache-2.0
//! Applies changes to the subscriptions in a consumer group, and decides when a change raises the group epoch.

use std::sync::Arc;

use super::Draft;
use super::records::{MemberMetadata, ResolvedRegex};
use crate::error::Refusal;
use crate::modern::Record;
use crate::status::ModernState;
use crate::subscription::Subscription;

impl Draft<'_, '_> {
    /// Like `write_member`. Returns whether the subscription has changed.
    pub(super) fn put_member(
        &mut self,
        id: &Arc<str>,
        member: MemberMetadata,
        replaced: Option<&Arc<str>>,
    ) -> Result<bool, Refusal> {
        let old = self.group.member(replaced.unwrap_or(id)).cloned();
        if replaced.is_none() && old.as_deref() == Some(&member) {
            return Ok(false);
        }
        let (before, old, member) = (self.group.clone(), old.unwrap_or_default(), Arc::new(member));
        self.write_member(id, Arc::clone(&member), replaced)?;
        self.delete_unused_regex(&old);

        let (has_new_names, has_new_regex) =
            (old.topic_names != member.topic_names, old.topic_regex != member.topic_regex);
        // Otherwise the epoch rises when the regex is resolved.
        let is_resolved = member.topic_regex.as_ref().is_none_or(|regex| self.group.resolved(regex).is_some());
        let assignors = &self.context.settings.consumer.assignors;
        if has_new_names
            || (has_new_regex && is_resolved)
            || before.assignor(assignors) != self.group.assignor(assignors)
        {
            self.raise_group_epoch();
        }
        Ok(has_new_names || has_new_regex)
    }

    pub(super) fn delete_unused_regex(&mut self, former: &MemberMetadata) {
        if let Some(regex) = &former.topic_regex
            && self.group.regexes().get(regex) == 0
            && self.group.resolved(regex).is_some()
        {
            self.write(Record::Own(Arc::clone(regex), None));
        }
    }

    pub(super) fn put_resolved(&mut self, regex: Arc<str>, topics: Arc<Subscription>) {
        if self.group.regexes().get(&regex) > 0 && self.group.resolved(&regex) != Some(&topics) {
            let needs_epoch =
                topics.len() > 0 || self.group.resolved(&regex).is_some() || self.may_have_targets(&regex);
            self.write(Record::Own(regex, Some(ResolvedRegex { topics, timestamp: self.context.wall_ms })));
            if needs_epoch {
                self.raise_group_epoch();
            }
        }
    }

    /// Whether members with this regex may have partitions in their targets. These can come from a former regex, and must
    /// then move to other members.
    fn may_have_targets(&self, regex: &Arc<str>) -> bool {
        let mut subscribers = self.group.members().filter(|(_, member)| member.topic_regex.as_ref() == Some(regex));
        self.group.state() == ModernState::Assigning || subscribers.any(|(id, _)| !self.group.target(id).is_empty())
    }
}
