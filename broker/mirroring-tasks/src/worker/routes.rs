// SPDX-License-Identifier: Apache-2.0
//! Finds the source's leader of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_metadata::{MirrorImage, MirrorState};
use odradek_mirroring::{PlantedBug, Problem, Reason};
use odradek_model::{LeaderEpoch, MonotonicTime, TopicId, TopicIdPartition};
use odradek_wire::Text;
use odradek_wire::messages::MetadataResponse;

use super::{Event, Led, Worker};
use crate::context::{Context, millis};
use crate::source::{Client, Source};

/// The pause between two Metadata requests after an error. It doubles up to the interval of the planner's listings.
const MIN_REFRESH_PAUSE_MS: i64 = 100;

/// Where a partition is fetched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Route {
    pub(super) address: Arc<str>,
    /// The partition's id at the source.
    pub(super) key: TopicIdPartition,
    pub(super) leader_epoch: LeaderEpoch,
}

/// The state of the Metadata requests.
#[derive(Default)]
pub(super) struct Routes {
    /// `None` before the credentials are decrypted, and during a request.
    client: Option<Client>,
    source: Option<Source>,
    is_running: bool,
    is_outdated: bool,
    finished: Option<MonotonicTime>,
    pause_ms: i64,
    problem: Option<Problem>,
    lower_epochs: LowerEpochs,
}

/// The source's brokers whose responses, without a normal one in between, had a lower leader epoch than an earlier response.
///
/// Either those brokers are cut off from their cluster, or the source was restored. A former leader lacks the newest records, which
/// would be taken for a divergence. So a lower epoch is believed only if most of the brokers report it.
#[derive(Default)]
struct LowerEpochs(BTreeSet<i32>);

impl LowerEpochs {
    /// Takes a response of `responder`, which lists these brokers. Returns whether its lower epochs are believed.
    fn are_confirmed<T>(&mut self, has_any: bool, responder: Option<i32>, brokers: &BTreeMap<i32, T>) -> bool {
        self.0.extend(responder);
        self.0.retain(|id| has_any && brokers.contains_key(id));
        let is_confirmed = self.0.len() > brokers.len() / 2;
        if is_confirmed {
            self.0.clear();
        }
        is_confirmed
    }
}

pub(super) struct RoutesResult {
    client: Option<Client>,
    outcome: Result<MetadataResponse, Problem>,
}

impl Routes {
    pub(super) fn refresh_soon(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn source(&self) -> Option<&Source> {
        self.source.as_ref()
    }

    /// Why a partition has no route.
    pub(super) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }
}

impl Worker {
    /// Requests the source's metadata if that is due, and returns when it will be.
    ///
    /// Even without an error it is requested regularly, and from another broker each time, since a leader that is cut off from
    /// its cluster keeps responding.
    pub(super) fn refresh_routes(&mut self, now: MonotonicTime) -> Option<MonotonicTime> {
        if self.routes.is_running || self.partitions.is_empty() || self.mirror.spec.is_paused {
            return None;
        }
        let timings = self.context.timings();
        let regular = if self.has_promotion { timings.quiet / 4 } else { timings.discovery * 3 };
        let pause_ms = if self.routes.is_outdated { self.routes.pause_ms } else { millis(regular) };
        let due = self.routes.finished.map(|finished| MonotonicTime(finished.0 + pause_ms));
        if due.is_some_and(|due| now < due) {
            return due;
        }
        let longer =
            (self.routes.pause_ms * 2).clamp(MIN_REFRESH_PAUSE_MS, millis(timings.discovery).max(MIN_REFRESH_PAUSE_MS));
        let is_repeated = self.routes.finished.is_some_and(|finished| now.millis_since(finished) <= longer * 2);
        self.routes.pause_ms = if self.routes.is_outdated && is_repeated { longer } else { MIN_REFRESH_PAUSE_MS };
        (self.routes.is_running, self.routes.is_outdated) = (true, false);
        let names: BTreeSet<&str> = self.partitions.values().map(|led| &*led.name).collect();
        let names = names.into_iter().map(Text::from).collect();
        // The planner stores the source's cluster id before it creates a topic, which is after this worker has started.
        let mirror = Arc::clone(
            self.image
                .mirror_by_id(self.mirror.id)
                .filter(|newer| newer.revision == self.mirror.revision)
                .unwrap_or(&self.mirror),
        );
        let (context, client) = (Arc::clone(&self.context), self.routes.client.take());
        self.jobs.spawn(async move { Event::Routes(Box::new(request(&context, &mirror, client, names).await)) });
        None
    }

    pub(super) fn on_routes(&mut self, RoutesResult { client, outcome }: RoutesResult, now: MonotonicTime) {
        (self.routes.is_running, self.routes.finished) = (false, Some(now));
        self.routes.source = client.as_ref().map(|client| client.source().clone());
        let brokers = client.iter().flat_map(Client::brokers);
        let brokers: BTreeMap<i32, Arc<str>> = brokers.map(|(id, address)| (*id, address.as_str().into())).collect();
        let responder = client.as_ref().and_then(Client::responder);
        self.routes.client = client;
        let response = match outcome {
            Ok(response) => response,
            // The known leaders may still respond, and their topic ids show that they are the right ones.
            Err(problem) => {
                (self.routes.problem, self.routes.is_outdated) = (Some(problem), true);
                return;
            }
        };
        let mut found = BTreeMap::new();
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            for partition in &topic.partitions {
                let key = TopicIdPartition { topic: TopicId(topic.topic_id), partition: partition.partition_index };
                let route = |address: &Arc<str>| Route {
                    address: Arc::clone(address),
                    key,
                    leader_epoch: partition.leader_epoch,
                };
                found.insert(
                    (topic.name.as_deref().unwrap_or_default(), key.partition),
                    (key.topic, partition.leader_epoch, brokers.get(&partition.leader_id).map(route)),
                );
            }
        }
        let ignores_ids = self.context.planted.has(PlantedBug::TopicIdIgnored);
        let mut changed = Vec::new();
        self.routes.problem = None;
        let listed = |key: &TopicIdPartition, led: &Led| {
            let (id, epoch, route) = found.get(&(&*led.name, key.partition))?;
            (*id == led.source_topic_id || ignores_ids).then(|| (*epoch, route.clone()))
        };
        let has_lower = self
            .partitions
            .iter()
            .any(|(key, led)| listed(key, led).is_some_and(|(epoch, _)| epoch < led.listed_epoch));
        let believes_lower = self.routes.lower_epochs.are_confirmed(has_lower, responder, &brokers);
        self.routes.is_outdated |= has_lower && !believes_lower;
        for (key, led) in &mut self.partitions {
            let route = match listed(key, led) {
                Some((epoch, _)) if epoch < led.listed_epoch && !believes_lower => led.route.clone(),
                Some((epoch, route)) => {
                    led.listed_epoch = epoch;
                    route
                }
                None => None,
            };
            if route.is_none() && self.routes.problem.is_none() {
                let message = "the source lists no leader for the partition under the topic's id; retrying";
                (self.routes.problem, self.routes.is_outdated) =
                    (Some(Problem::new(Reason::SourceUnavailable, message)), true);
            }
            if route != led.route {
                changed.push((*key, route));
            }
        }
        for (key, route) in changed {
            self.set_wanted(key, None);
            if let Some(led) = self.partitions.get_mut(&key) {
                led.route = route;
                led.copier.start_over();
            }
            self.dirty.insert(key);
        }
        self.drop_unused_links();
    }

    /// Notes whether a topic is in promotion, during which the leaders at the source are looked up more often.
    pub(super) fn note_promotions(&mut self) {
        let mut topics = self.image.mirrored_topics();
        self.has_promotion =
            topics.any(|(_, topic)| topic.mirror_id == self.mirror.id && topic.state == MirrorState::Promoting);
    }
}

async fn request(context: &Context, mirror: &MirrorImage, client: Option<Client>, names: Vec<Text>) -> RoutesResult {
    let mut client = match client {
        Some(client) => client,
        None => match context.source_of(mirror).await {
            Ok(source) => Client::new(source),
            Err(problem) => return RoutesResult { client: None, outcome: Err(problem) },
        },
    };
    client.ask_another_broker();
    let outcome = client.metadata(Some(names), mirror.source_cluster_id.as_deref()).await;
    RoutesResult { client: Some(client), outcome }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_leader_epoch_is_believed_only_if_most_brokers_report_it() {
        let (mut epochs, brokers) = (LowerEpochs::default(), BTreeMap::from([(1, "a"), (2, "b"), (3, "c")]));
        let mut believes = |has_lower, responder| epochs.are_confirmed(has_lower, responder, &brokers);
        assert!(!believes(true, Some(1)) && !believes(true, Some(1)) && !believes(true, None));
        assert!(!believes(false, Some(2)) && !believes(true, Some(3)), "a normal response ends the doubt");
        assert!(believes(true, Some(1)) && !believes(true, Some(1)));
        assert!(LowerEpochs::default().are_confirmed(true, Some(1), &BTreeMap::from([(1, "a")])));
    }
}
