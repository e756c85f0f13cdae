// SPDX-License-Identifier: Apache-2.0
//! Calls the share coordinators to bring the state of the share partitions in line with the group's committed table of
//! partitions. A group runs one job with such calls at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_model::MonotonicTime;
use odradek_share_state::{ShareKey, StartAt, StateError};
use tracing::warn;

use super::memory::{StateCall, StateResults};
use super::table::{Entry, Step, Table};
use super::{Draft, Share};
use crate::modern::{Context, JobId, ModernGroup, Record};

/// Pause after a failed call, and the shortest one between two checks. A call has retried for seconds before it fails.
const CALL_BACKOFF_MS: i32 = 1_000;
const AT_ONCE: MonotonicTime = MonotonicTime(i64::MIN);

impl ModernGroup<Share> {
    /// A group without members and pending changes has no timer.
    pub(super) fn next_calls_time(&self) -> Option<MonotonicTime> {
        let (table, memory) = (self.committed.table(), &self.memory);
        if memory.job.is_some() || !memory.results.is_empty() || self.in_flight.is_some() {
            None
        } else if table.has_pending {
            Some(self.retry_time().unwrap_or(AT_ONCE))
        } else {
            (self.committed.size() > 0).then(|| memory.next_check.unwrap_or(AT_ONCE))
        }
    }

    pub(super) fn start_calls(&mut self, context: &Context<'_>) -> Option<(JobId, Vec<StateCall>)> {
        self.next_calls_time().filter(|time| *time <= context.now)?;
        let is_check = self.committed.size() > 0 && self.memory.next_check.is_none_or(|time| time <= context.now);
        if is_check {
            self.memory.next_check =
                Some(context.after(context.settings.share.initialize_retry_interval_ms.max(CALL_BACKOFF_MS)));
            self.memory.is_table_stale |= self.memory.exceeded_limit.is_some();
        }
        let calls = self.committed.table().entries().filter_map(|(partition, entry)| {
            let start = match entry.step {
                Step::Initializing(start) => Some(start),
                // With the same epoch this changes nothing, unless the state was lost.
                Step::Initialized if is_check => Some(StartAt::Earliest),
                Step::Initialized => return None,
                Step::Deleting => None,
            };
            Some(StateCall {
                key: ShareKey { group: Arc::clone(&self.id), partition },
                state_epoch: entry.epoch,
                start,
                account: context.account.clone(),
            })
        });
        let calls: Vec<_> = calls.collect();
        (!calls.is_empty()).then(|| (self.memory.job.insert(JobId::default()).clone(), calls))
    }

    /// Keeps the results for the next batch.
    pub(crate) fn calls_answered(&mut self, job: &JobId, results: StateResults, context: &Context<'_>) {
        if self.memory.job.take_if(|running| running == job).is_none() {
            return;
        }
        // A fenced call is repeated at once with a higher epoch, if there is one.
        let is_failure =
            |error: &StateError| !matches!(error, StateError::FencedStateEpoch { current } if *current < i32::MAX);
        let failures = results.iter().filter_map(|(_, result)| result.err()).filter(is_failure);
        // A lack of memory outlasts the other errors, so it decides how the group continues.
        let error = failures.min_by_key(|error| *error != StateError::Full);
        if let Some(error) =
            error.filter(|error| self.memory.failure.is_none() && *error != StateError::UnknownPartition)
        {
            warn!(group = %self.id, %error, "cannot initialise or delete the state of a share partition; retrying");
        }
        self.memory.failure = error.map(|error| (error, context.after(CALL_BACKOFF_MS)));
        self.memory.results = results;
        self.memory.is_table_stale = true;
    }

    /// Whether the table contains a topic with one of these names, which may be a deleted one.
    pub(crate) fn uses_any(&self, names: &BTreeSet<&str>) -> bool {
        self.latest().table().topics.values().any(|topic| names.contains(&*topic.name))
    }

    /// Whether the group must not expire, because a deleted topic of it exists again or may do so later. Only a group that
    /// was set up as a queue, with its own start position, waits indefinitely. The number of such groups is limited.
    pub(crate) fn awaits_topic(&self, metadata: &dyn ClusterMetadata) -> bool {
        let is_set_up = metadata.group_config(&self.id, "share.auto.offset.reset").is_some();
        self.latest().table().topics.values().any(|topic| is_set_up || metadata.topic(&topic.name).is_some())
    }

    /// Lets the next batch remove the partitions of deleted topics from the table, and add new partitions.
    pub(crate) fn compare_table_with_topics(&mut self, context: &Context<'_>) {
        let differs = self.latest().table().topics.iter().any(|(id, topic)| {
            context.metadata.topic(&topic.name) != (!topic.is_deleted).then_some((*id, topic.partitions.len() as i32))
        });
        self.memory.is_table_stale |= differs;
    }
}

impl Draft<'_, '_> {
    /// Writes the results of calls, and the changes of topics.
    pub(super) fn update_table(&mut self) {
        let group = self.group.clone();
        let mut topics = group.table().topics.clone();
        // The share coordinators remove the state of deleted topics themselves.
        for (_, topic) in topics.iter_mut().filter(|(id, _)| self.context.metadata.topic_name(**id).is_none()) {
            topic.is_deleted = std::mem::take(&mut topic.partitions).values().all(|entry| entry.step != Step::Deleting);
        }
        let deleted: Vec<_> =
            topics.values().filter(|topic| topic.is_deleted).map(|topic| Arc::clone(&topic.name)).collect();
        let mut has_new_partitions = false;
        for (StateCall { key: ShareKey { partition, .. }, state_epoch, .. }, result) in
            std::mem::take(&mut self.memory.results)
        {
            if let Some(topic) = topics.get_mut(&partition.topic)
                && let Some(entry) = topic.partitions.get_mut(&partition.partition)
                && entry.epoch == state_epoch
            {
                has_new_partitions |= result.is_ok() && matches!(entry.step, Step::Initializing(_));
                match after_call(*entry, result) {
                    Some(next) => *entry = next,
                    None => _ = topic.partitions.remove(&partition.partition),
                }
            }
        }
        if topics != group.table().topics {
            self.write(Record::Own((), Some(Table::new(topics))));
        }
        // Members get these partitions in their present epoch, possibly in a response that they no longer wait for. The next
        // epoch repeats the assignment until they confirm it.
        if has_new_partitions && group.size() > 0 {
            self.raise_group_epoch();
        }
        // A subscription adds all partitions that exist. So these are newer than the subscription, and so are their records.
        let added = self.add_topics(group.index().topic_names.keys().map(Arc::as_ref), StartAt::Earliest);
        let added = added.and_then(|()| self.add_topics(deleted.iter().map(Arc::as_ref), StartAt::Earliest));
        let added = added.and_then(|()| self.add_new_partitions());
        self.mark_topics_of_workers();
        let limit = added.err().and_then(|refusal| refusal.message);
        if let Some(limit) = limit.as_ref().filter(|_| self.memory.exceeded_limit.is_none()) {
            warn!(group = %self.context.group_id, %limit, "cannot add partitions to a share group; their records wait");
        }
        self.memory.exceeded_limit = limit;
    }
}

/// `None` if the state is deleted.
fn after_call(entry: Entry, result: Result<(), StateError>) -> Option<Entry> {
    Some(match (entry.step, result) {
        (Step::Deleting, Ok(())) => return None,
        (_, Ok(())) => Entry { step: Step::Initialized, ..entry },
        // The group's journal has lost a reset or a deletion. The next check tells which.
        (Step::Initialized, Err(StateError::FencedStateEpoch { current })) if current > entry.epoch => {
            Entry { epoch: current, ..entry }
        }
        (Step::Initialized, Err(StateError::FencedStateEpoch { current })) => {
            Entry::after(current, Step::Initializing(StartAt::Earliest))
        }
        // An earlier group with this id has used the epoch.
        (step, Err(StateError::FencedStateEpoch { current })) => Entry::after(current, step),
        (_, Err(_)) => entry,
    })
}
