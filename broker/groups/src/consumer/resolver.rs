// SPDX-License-Identifier: Apache-2.0
//! Decides when the regexes of a group are matched against topics. One search runs at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::MonotonicTime;
use tracing::warn;

use super::regex::{Matcher, Search};
use super::{ConsumerJob, Snapshot};
use crate::error::MEMORY_LIMIT;
use crate::messages::Requester;
use crate::modern::{Context, ExceededLimit, JobId, RETRY_BACKOFF_MS};
use crate::subscription::Subscription;

/// The names that the regexes of a group match, of which one record can have all: 100,000 of 37 bytes.
const MAX_RESOLVED_BYTES: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Resolver {
    /// The regexes for which a search has started since the load.
    searched: BTreeMap<Arc<str>, Searched>,
    /// The running search, and its memory.
    job: Option<(JobId, usize)>,
    /// A regex with its new topics, for the next batch.
    pub(super) result: Option<(Arc<str>, Arc<Subscription>)>,
}

#[derive(Debug)]
struct Searched {
    matcher: Option<Matcher>,
    /// The version of the topic changes at the start of the last search.
    version: u64,
    next_full_search: MonotonicTime,
    blocked_by: Option<ExceededLimit>,
}

impl Resolver {
    /// Starts a search with the permissions of a member that uses the regex, if the last result may be outdated.
    pub(super) fn refresh(
        &mut self,
        regex: &Arc<str>,
        requester: &Requester,
        group: &Snapshot,
        context: &Context<'_>,
    ) -> Option<(JobId, ConsumerJob)> {
        if self.job.is_some() || self.result.is_some() {
            return None;
        }
        let (version, previous) = (context.topic_changes.version(), group.resolved(regex).cloned());
        let new = Searched { matcher: None, version, next_full_search: context.now, blocked_by: None };
        let searched = self.searched.entry(Arc::clone(regex)).or_insert(new);
        let is_recent = context.now < searched.next_full_search;
        if is_recent && (searched.blocked_by.is_some() || (previous.is_some() && searched.version == version)) {
            return None;
        }
        let changed = context.topic_changes.since(searched.version).filter(|_| is_recent && previous.is_some());
        if changed.is_none() {
            searched.next_full_search = context.after(context.settings.consumer.regex_refresh_interval_ms);
        }
        searched.version = version;
        let search = Search {
            regex: Arc::clone(regex),
            matcher: searched.matcher.take(),
            requester: requester.clone(),
            previous,
            changed: changed.map(|names| names.cloned().collect()),
            position: None,
            found: Vec::new(),
        };
        Some(self.start_step(Box::new(search)))
    }

    /// Each step has the current metadata. The next search repeats the topics that change meanwhile.
    fn start_step(&mut self, search: Box<Search>) -> (JobId, ConsumerJob) {
        let id = JobId::default();
        self.job = Some((id.clone(), search.bytes()));
        (id, ConsumerJob::Search(search))
    }

    /// Returns the next step, if there is one.
    pub(super) fn step_completed(
        &mut self,
        id: &JobId,
        search: Box<Search>,
        topics: Option<Arc<Subscription>>,
        group: &Snapshot,
        context: &mut Context<'_>,
    ) -> Option<(JobId, ConsumerJob)> {
        let (_, reserved) = self.job.take_if(|(job, _)| job == id)?;
        let searched = self.searched.get_mut(&search.regex)?;
        let stored = group.resolved(&search.regex);
        let bytes = topics.as_ref().map_or_else(|| search.bytes(), |topics| topics.bytes());
        let exceeded =
            if group.resolved_bytes() - stored.map_or(0, |topics| topics.bytes()) + bytes > MAX_RESOLVED_BYTES {
                Some(
                format!(
                    "The topic names that match regular expressions exceed {MAX_RESOLVED_BYTES} bytes. Split the group."
                )
                .into(),
            )
            } else {
                (!context.reserve(search.bytes().saturating_sub(reserved))).then(|| Arc::from(MEMORY_LIMIT))
            };
        if let Some(limit) = exceeded {
            if searched.blocked_by.is_none() {
                warn!(group = %context.group_id, %limit, "cannot resolve a regex; it keeps its topics");
            }
            (searched.blocked_by, searched.next_full_search) = (Some(limit), context.after(RETRY_BACKOFF_MS));
            return None;
        }
        let Some(topics) = topics else { return Some(self.start_step(search)) };
        (searched.matcher, searched.blocked_by) = (search.matcher, None);
        self.result = (stored != Some(&topics)).then_some((search.regex, topics));
        None
    }

    /// Forgets the regexes that the group no longer uses.
    pub(super) fn retain_used(&mut self, group: &Snapshot) {
        self.searched.retain(|regex, _| group.regexes().get(regex) > 0);
    }

    pub(super) fn blocked_by(&self) -> Option<&ExceededLimit> {
        self.searched.values().find_map(|searched| searched.blocked_by.as_ref())
    }

    pub(super) fn bytes(&self) -> usize {
        let matchers = self.searched.values().filter_map(|searched| searched.matcher.as_ref()).map(Matcher::bytes);
        let result = self.result.iter().map(|(_, topics)| topics.bytes());
        matchers.chain(result).chain(self.job.iter().map(|(_, bytes)| *bytes)).sum()
    }
}
