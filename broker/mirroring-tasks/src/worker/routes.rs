// SPDX-License-Identifier: Apache-2.0
//! Finds the source's leader of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_metadata::{MirrorImage, MirrorState};
use odradek_mirroring::{PlantedBug, Problem, Reason};
use odradek_model::{LeaderEpoch, MonotonicTime, TopicId, TopicIdPartition};
use odradek_wire::Text;
use odradek_wire::messages::{MetadataResponse, MetadataResponseTopic};

use super::{Event, Led, Worker};
use crate::context::{Context, millis};
use crate::source::{Client, Lookup, Source, addresses_in};

/// The pause between two Metadata requests after an error. It doubles up to the interval of the planner's listings.
const MIN_REFRESH_PAUSE_MS: i64 = 100;
/// The regular pause grows by the interval of the listings for this many partitions, up to three such intervals. That keeps the
/// cost of many idle partitions low, and makes their sync point older.
const PARTITIONS_PER_INTERVAL: usize = 2_500;
/// After this time without a confirmed lookup, that is reported. It is twice the longest regular pause.
const DOUBT_TIMEOUT_MS: i64 = 30_000;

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
    /// Since when no lookup has been confirmed.
    unconfirmed_since: Option<MonotonicTime>,
}

/// The source's brokers whose responses, without a normal one in between, had a lower leader epoch than an earlier response.
///
/// Either those brokers are cut off from their cluster, or the source was restored. A former leader lacks the newest records, which
/// would be taken for a divergence. So a lower epoch is believed only if most of the brokers report it.
#[derive(Default)]
struct LowerEpochs(BTreeSet<i32>);

impl LowerEpochs {
    /// Takes a lookup at a source with these brokers. Returns whether its lower epochs are believed.
    fn are_confirmed<T>(&mut self, has_any: bool, responders: &BTreeSet<i32>, brokers: &BTreeMap<i32, T>) -> bool {
        self.0.extend(responders);
        self.0.retain(|id| has_any && brokers.contains_key(id));
        let is_confirmed = self.0.len() > brokers.len() / 2 || brokers.len() == 1;
        if is_confirmed {
            self.0.clear();
        }
        is_confirmed
    }
}

pub(super) struct RoutesResult {
    client: Option<Client>,
    asked: MonotonicTime,
    outcome: Result<Lookup, Problem>,
}

/// One response, arranged for finding partitions.
struct Listed<'a> {
    brokers: BTreeMap<i32, Arc<str>>,
    topics: BTreeMap<&'a str, &'a MetadataResponseTopic>,
}

impl<'a> Listed<'a> {
    fn new(response: &'a mut MetadataResponse) -> Self {
        for topic in &mut response.topics {
            topic.partitions.sort_unstable_by_key(|partition| partition.partition_index);
        }
        let topics = response.topics.iter().filter(|topic| topic.error_code == 0);
        Self {
            brokers: addresses_in(response).map(|(id, address)| (id, address.into())).collect(),
            topics: topics.map(|topic| (topic.name.as_deref().unwrap_or_default(), topic)).collect(),
        }
    }

    /// The partition's leader epoch, and its route if it has a leader. The topic must have this id, if one is given.
    fn find(&self, name: &str, id: Option<TopicId>, index: i32) -> Option<(LeaderEpoch, Option<Route>)> {
        let topic = self.topics.get(name).filter(|topic| id.is_none_or(|id| id.0 == topic.topic_id))?;
        let position = topic.partitions.binary_search_by_key(&index, |partition| partition.partition_index).ok()?;
        let partition = &topic.partitions[position];
        let (key, leader_epoch) =
            (TopicIdPartition { topic: TopicId(topic.topic_id), partition: index }, partition.leader_epoch);
        let address = self.brokers.get(&partition.leader_id).cloned();
        Some((leader_epoch, address.map(|address| Route { address, key, leader_epoch })))
    }
}

impl Routes {
    pub(super) fn refresh_soon(&mut self) {
        self.is_outdated = true;
    }

    /// Lets the next poll find a newer sync point. The planner polls a large mirror that soon only while it has offsets to store.
    pub(super) fn refresh_if_older(&mut self, age_ms: i64, now: MonotonicTime) {
        self.is_outdated |= !self.is_running && self.finished.is_some_and(|time| now.millis_since(time) >= age_ms);
    }

    pub(super) fn source(&self) -> Option<&Source> {
        self.source.as_ref()
    }

    /// Why a partition has no route.
    pub(super) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    /// Why the known leaders have not been confirmed for a long time.
    pub(super) fn doubt(&self, now: MonotonicTime) -> Option<Problem> {
        self.unconfirmed_since.filter(|since| now.millis_since(*since) >= DOUBT_TIMEOUT_MS)?;
        let message = "only one of the source's brokers responds, and it may be cut off from the others. That holds back the \
                       sync point. Check that the brokers here can reach all brokers of the source";
        Some(self.problem.clone().unwrap_or_else(|| Problem::new(Reason::SourceUnavailable, message)))
    }
}

impl Worker {
    /// Requests the source's metadata if that is due, and returns when it will be.
    ///
    /// Even without an error it is requested regularly, since a leader that is cut off from its cluster keeps responding. So no
    /// partition reaches a later moment than the last lookup.
    pub(super) fn refresh_routes(&mut self, now: MonotonicTime) -> Option<MonotonicTime> {
        if self.routes.is_running || self.partitions.is_empty() || self.mirror.spec.is_paused {
            return None;
        }
        let timings = self.context.timings();
        let intervals = (1 + self.partitions.len() / PARTITIONS_PER_INTERVAL).min(3) as u32;
        let regular = if self.has_promotion { timings.quiet / 10 } else { timings.discovery * intervals };
        let pause_ms =
            if self.routes.is_outdated { self.routes.pause_ms.min(millis(regular)) } else { millis(regular) };
        let due = self.routes.finished.map(|finished| MonotonicTime(finished.0 + pause_ms));
        if due.is_some_and(|due| now < due) {
            return due;
        }
        let longer =
            (self.routes.pause_ms * 2).clamp(MIN_REFRESH_PAUSE_MS, millis(timings.discovery).max(MIN_REFRESH_PAUSE_MS));
        let is_repeated = self.routes.finished.is_some_and(|finished| now.millis_since(finished) <= longer * 2);
        self.routes.pause_ms = if self.routes.is_outdated && is_repeated { longer } else { MIN_REFRESH_PAUSE_MS };
        (self.routes.is_running, self.routes.is_outdated) = (true, false);
        let mut topic = None;
        let firsts = self.partitions.iter().filter(|(key, _)| topic.replace(key.topic) != Some(key.topic));
        let names = firsts.map(|(_, led)| led.name.clone()).collect();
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

    pub(super) fn on_routes(&mut self, RoutesResult { client, asked, outcome }: RoutesResult, now: MonotonicTime) {
        let routes = &mut self.routes;
        (routes.is_running, routes.finished) = (false, Some(now));
        routes.source = client.as_ref().map(|client| client.source().clone());
        routes.client = client;
        let is_confirmed = outcome.as_ref().is_ok_and(|lookup| lookup.is_confirmed);
        routes.unconfirmed_since = (!is_confirmed).then(|| routes.unconfirmed_since.unwrap_or(now));
        routes.is_outdated |= !is_confirmed;
        match outcome {
            Ok(lookup) => self.apply_lookup(lookup, asked),
            // The known leaders may still respond, and their topic ids show that they are the right ones.
            Err(problem) => routes.problem = Some(problem),
        }
    }

    fn apply_lookup(&mut self, mut lookup: Lookup, asked: MonotonicTime) {
        let responses: Vec<_> = lookup.responses.iter_mut().map(Listed::new).collect();
        let checks_ids = !self.context.planted.has(PlantedBug::TopicIdIgnored);
        // The newest of the listed leaders, and whether all responses know the partition.
        let newest = |key: &TopicIdPartition, led: &Led| {
            let (id, mut count) = (checks_ids.then_some(led.source_topic_id), 0);
            let found = responses.iter().filter_map(|listed| listed.find(&led.name, id, key.partition));
            let (epoch, route) =
                found.inspect(|_| count += 1).max_by_key(|(epoch, route)| (*epoch, route.is_some()))?;
            Some((epoch, route, count == responses.len()))
        };
        let found: Vec<_> = self.partitions.iter().map(|(key, led)| newest(key, led)).collect();
        let has_lower = (self.partitions.values().zip(&found))
            .any(|(led, found)| found.as_ref().is_some_and(|(epoch, ..)| *epoch < led.listed_epoch));
        let believes_lower =
            self.routes.lower_epochs.are_confirmed(has_lower, &lookup.responders, &responses[0].brokers);
        self.routes.is_outdated |= has_lower && !believes_lower;
        self.routes.problem = None;
        let mut changed = Vec::new();
        for ((key, led), found) in self.partitions.iter_mut().zip(found) {
            let (route, is_known_to_all) = match found {
                Some((epoch, ..)) if epoch < led.listed_epoch && !believes_lower => (led.route.clone(), false),
                Some((epoch, route, is_known_to_all)) => {
                    led.listed_epoch = epoch;
                    (route, is_known_to_all)
                }
                None => (None, false),
            };
            if route.is_none() && self.routes.problem.is_none() {
                let message = "the source lists no leader for the partition under the topic's id; retrying";
                self.routes.problem = Some(Problem::new(Reason::SourceUnavailable, message));
            }
            // During an earlier lookup, the previous leader here may have copied records from a later leader of the source.
            let is_recent = asked >= led.since || self.context.planted.has(PlantedBug::EarlierLookupBelieved);
            let is_confirmed = lookup.is_confirmed && is_known_to_all && is_recent && route.is_some();
            self.routes.is_outdated |= !is_confirmed;
            if route != led.route {
                led.copier.on_leader_changed();
                changed.push((*key, route));
            }
            if is_confirmed && led.copier.on_leader_confirmed(asked) {
                self.dirty.insert(*key);
            }
        }
        for (key, route) in changed {
            self.set_wanted(key, None);
            self.partitions.entry(key).and_modify(|led| led.route = route);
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
    let asked = context.now();
    let mut client = match client {
        Some(client) => client,
        None => match context.source_of(mirror).await {
            Ok(source) => Client::new(source),
            Err(problem) => return RoutesResult { client: None, asked, outcome: Err(problem) },
        },
    };
    let outcome = client.lookup(Some(names), mirror.source_cluster_id.as_deref()).await;
    RoutesResult { client: Some(client), asked, outcome }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_leader_epoch_is_believed_only_if_most_brokers_report_it() {
        let (mut epochs, brokers) = (LowerEpochs::default(), BTreeMap::from([(1, "a"), (2, "b"), (3, "c")]));
        let mut believes = |has_lower, responder: Option<i32>| {
            epochs.are_confirmed(has_lower, &responder.into_iter().collect(), &brokers)
        };
        assert!(!believes(true, Some(1)) && !believes(true, Some(1)) && !believes(true, None));
        assert!(!believes(false, Some(2)) && !believes(true, Some(3)), "a normal response ends the doubt");
        assert!(believes(true, Some(1)) && !believes(true, Some(1)));
        assert!(LowerEpochs::default().are_confirmed(true, &BTreeSet::new(), &BTreeMap::from([(1, "a")])));
    }
}
