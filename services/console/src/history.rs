// SPDX-License-Identifier: Apache-2.0
//! Samples the cluster to derive figures that a single request cannot provide.
//!
//! These figures are the number of records per second, the lag of groups over 24 hours, the time at which a problem
//! began, and the time that replica moves still need.
//!
//! The console takes a sample every 30 s with its own account, which needs only the permission to describe. The history
//! never reveals a name that the visitor's account cannot see: each function takes a result that was obtained with the
//! visitor's account, and only adds figures to it.
//!
//! The history uses at most 8.1 MB for traffic, 12.3 MB for lag, 0.4 MB for the brokers' load and 0.1 MB for moves;
//! each module defines its own limits. A cluster with 10,000 partitions and 100 groups that keep up with their topics
//! needs less than 2 MB.
mod arrivals;
mod growth;
mod lag;
mod loads;
mod series;
#[cfg(test)]
mod tests;
mod traffic;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use odradek_admin::Error;
use odradek_admin::overview::{
    BrokerDetails, BrokerState, ClusterTraffic, Group, Health, LAGGING_MS, LagSource, MovingPartition, PartitionLag,
    ProblemKind, Sample, Since, Survey, TopicSummary, TotalLag, Unread,
};
use odradek_client::{Client, ClientConfig, RecordMemory};
use odradek_model::Offset;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::format;
use crate::routes::Routes;
use growth::Growth;
use lag::Lags;
pub(crate) use lag::{LagCurves, MAX_SERIES};
use loads::Loads;
pub(crate) use series::{Curve, DAY_MS, HOUR_MS};
use traffic::Traffic;

/// Time between samples.
const INTERVAL_MS: i64 = 30_000;
/// Moving partitions whose speed is measured, about 100 bytes each.
const MAX_MOVES: usize = 1000;

/// The samples so far. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<Samples>>);

#[derive(Debug, Default)]
struct Samples {
    /// Time of the first sample.
    start: Option<i64>,
    /// Why the last attempt gave no sample.
    failure: Option<String>,
    traffic: Traffic,
    growth: Growth,
    lags: Lags,
    loads: Loads,
    /// The problems of the last sample, by kind and broker.
    problems: BTreeMap<(ProblemKind, Option<i32>), Since>,
    /// Problems that visitors have seen and no sample has, with the first and the last time. They are newer than the
    /// last sample, or the console's account lacks the right to see them.
    unsampled: BTreeMap<(ProblemKind, Option<i32>), (i64, i64)>,
    /// For each moving partition the time of its first sample, and the bytes that were left then.
    moves: HashMap<(String, i32), (i64, i64)>,
}

/// Gives the handlers an `Extension<History>`, and starts to take samples if the console has an account of its own.
pub(crate) fn register(routes: &mut Routes, own_account: Option<watch::Receiver<ClientConfig>>, memory: RecordMemory) {
    let history = History::default();
    routes.share(history.clone());
    match own_account {
        Some(cluster) => routes.spawn(collect(history, cluster, memory)),
        None => history.samples().failure = Some("its --command-config has no credentials".to_owned()),
    }
}

async fn collect(history: History, mut cluster: watch::Receiver<ClientConfig>, memory: RecordMemory) {
    let mut client = None;
    loop {
        // Renewed certificates and passwords need new connections.
        if cluster.has_changed().unwrap_or(false) {
            client = None;
        }
        let config = cluster.borrow_and_update().clone();
        if let Err(error) = history.take_sample(&mut client, config, &memory).await {
            client = None;
            if history.samples().failure.replace(error.to_string()).is_none() {
                tracing::info!(%error, "cannot take a sample of the cluster; the history has a gap until it succeeds");
            }
        }
        // One sample in each step of the series.
        let pause = INTERVAL_MS - format::now_ms().rem_euclid(INTERVAL_MS) + 100;
        sleep(Duration::from_millis(pause.unsigned_abs())).await;
    }
}

impl History {
    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.lock()
    }

    async fn take_sample(
        &self,
        client: &mut Option<Client>,
        config: ClientConfig,
        memory: &RecordMemory,
    ) -> Result<(), Error> {
        let client = match client {
            Some(client) => client,
            None => client.insert(Client::connect(config).await?),
        };
        client.set_memory(memory.clone());
        let mut survey = Survey::new(client);
        let mut sample = survey.sample().await?;
        let now = format::now_ms();
        self.measure_lag(&mut survey, &mut sample.groups, now).await;
        self.add(now, &sample);
        Ok(())
    }

    fn add(&self, now: i64, sample: &Sample) {
        let samples = &mut *self.samples();
        // After a gap, a problem that is new may have begun at any time in it.
        let is_first = samples.failure.take().is_some() || samples.start.is_none();
        samples.start.get_or_insert(now);
        samples.traffic.add(now, &sample.ends);
        samples.growth.add(now, sample);
        samples.lags.add(now, &sample.groups);
        samples.loads.add(now, &sample.loads);
        let start = |key| {
            let timestamp = samples.unsampled.get(&key).map_or(now, |(first, _)| *first);
            samples.problems.get(&key).copied().unwrap_or(Since { timestamp, or_earlier: is_first })
        };
        let problems = sample.health.problems.iter().map(|problem| (problem.kind, problem.broker));
        samples.problems = problems.map(|key| (key, start(key))).collect();
        samples.unsampled.retain(|key, (_, last)| now - *last < INTERVAL_MS && !samples.problems.contains_key(key));
        let moves = sample.health.moves.iter().take(MAX_MOVES).filter_map(|moving| {
            let (key, left) = ((moving.topic.clone(), moving.partition), moving.bytes_left()?);
            let first = samples.moves.get(&key).copied().filter(|(_, first)| *first >= left);
            Some((key, first.unwrap_or((now, left))))
        });
        samples.moves = moves.collect();
    }

    /// A sentence about why there are no new samples, if there are none.
    pub(crate) fn failure(&self) -> Option<String> {
        let samples = self.samples();
        let cause = samples.failure.as_ref()?;
        Some(format!("Rates and history are missing: the console takes no samples ({cause})."))
    }

    /// The shortest of the charts' spans that has all samples, in milliseconds.
    pub(crate) fn span(&self, now: i64) -> i64 {
        let age = self.samples().start.map_or(0, |start| now - start);
        [HOUR_MS / 4, HOUR_MS].into_iter().find(|span| age <= *span).unwrap_or(DAY_MS)
    }

    /// Adds rates, the starts of problems, and the time that moves still need.
    pub(crate) fn complete_health(&self, health: &mut Health, now: i64) {
        self.complete_moves(&mut health.moves, now);
        if let Some(failure) = self.failure() {
            health.missing.push(failure);
            return;
        }
        let samples = &mut *self.samples();
        samples.traffic.complete(health);
        for problem in &mut health.problems {
            let key = (problem.kind, problem.broker);
            problem.since = samples.problems.get(&key).copied().or_else(|| {
                let (first, last) = samples.unsampled.entry(key).or_insert((now, now));
                *last = now;
                Some(Since { timestamp: *first, or_earlier: true })
            });
        }
    }

    /// Adds the rate of a broker, and the time that its moves still need.
    pub(crate) fn complete_broker(&self, details: &mut BrokerDetails, now: i64) {
        self.complete_moves(&mut details.moves, now);
        let samples = self.samples();
        if samples.failure.is_none() && details.broker.state == BrokerState::Up {
            let topics = details.topics.iter().map(|topic| topic.name.as_str());
            details.broker.records_per_second = samples.traffic.rate_of_leader(details.broker.id, topics);
        }
    }

    /// Adds the time that each move still needs, at its average speed since its first sample.
    pub(crate) fn complete_moves(&self, moves: &mut [MovingPartition], now: i64) {
        let samples = self.samples();
        for moving in moves {
            let first = samples.moves.get(&(moving.topic.clone(), moving.partition));
            moving.time_left_ms = first.zip(moving.bytes_left()).and_then(|((start, first), left)| {
                (*first > left).then(|| (left as f64 / (first - left) as f64 * (now - start) as f64) as i64)
            });
        }
    }

    /// Records a second in the whole cluster over time, if the account may describe all topics.
    pub(crate) fn traffic(&self, health: &Health, now: i64, span_ms: i64) -> Option<Curve> {
        self.samples().traffic.curve(&health.topic_names, now, span_ms)
    }

    /// Bytes a second, like [`Self::traffic`]. The account must also be allowed to see sizes.
    pub(crate) fn byte_traffic(&self, health: &Health, now: i64, span_ms: i64) -> Option<Curve> {
        self.traffic(health, now, span_ms)?;
        let sees_sizes = health.brokers.iter().any(|broker| !broker.volumes.is_empty());
        sees_sizes.then(|| self.samples().growth.curve(now, span_ms))
    }

    /// The load of a broker over time, if the brokers report their traffic to the visitor's account.
    pub(crate) fn load(&self, traffic: &ClusterTraffic, broker: i32, now: i64, span_ms: i64) -> Option<Curve> {
        let sees_traffic = traffic.brokers.iter().any(|broker| broker.rates.is_some());
        self.samples().loads.curve(broker, now, span_ms).filter(|_| sees_traffic)
    }

    /// Records a second in partitions of a topic, from their indexes and their present ends.
    pub(crate) fn rates(
        &self,
        topic: &str,
        now: i64,
        ends: impl IntoIterator<Item = (i32, Option<Offset>)>,
    ) -> Vec<Option<f64>> {
        let samples = self.samples();
        ends.into_iter().map(|(partition, end)| samples.traffic.rate(topic, partition, now, end)).collect()
    }

    /// Adds the rates of topics, and those of their groups that the account of `survey` may describe.
    pub(crate) async fn complete_topics(
        &self,
        survey: &mut Survey<'_>,
        topics: &mut [TopicSummary],
        now: i64,
    ) -> Result<(), Error> {
        let mut readers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for topic in topics.iter_mut() {
            let rates = self.rates(&topic.name, now, (0..).zip(topic.ends.iter().copied()));
            topic.records_per_second = rates.into_iter().flatten().reduce(|sum, rate| sum + rate);
            readers.insert(topic.name.clone(), Vec::new());
        }
        {
            let samples = self.samples();
            if samples.start.is_none() {
                return Ok(());
            }
            for (group, topic, _) in samples.lags.current() {
                if let Some(groups) = readers.get_mut(topic) {
                    groups.push(group.to_owned());
                }
            }
        }
        let names: BTreeSet<&str> = readers.values().flatten().map(String::as_str).collect();
        let visible = survey.describable_groups(&Vec::from_iter(names)).await?;
        for topic in topics {
            topic.groups = readers.remove(&topic.name);
            topic.groups.iter_mut().for_each(|groups| groups.retain(|group| visible.contains(group)));
        }
        Ok(())
    }

    /// The groups with a lasting lag in a topic of `health`, of those that the account of `survey` may describe.
    pub(crate) async fn lagging_groups(
        &self,
        survey: &mut Survey<'_>,
        health: &Health,
    ) -> Result<Vec<(String, Since, TotalLag)>, Error> {
        let mut lagging = self.lagging_in(&health.topic_names);
        let names: Vec<&str> = lagging.iter().map(|(group, ..)| group.as_str()).collect();
        let visible = survey.describable_groups(&names).await?;
        lagging.retain(|(group, ..)| visible.contains(group));
        Ok(lagging)
    }

    /// The groups with a lasting lag in one of these topics, which are ordered. The largest lag in time is the first.
    fn lagging_in(&self, topics: &[String]) -> Vec<(String, Since, TotalLag)> {
        let samples = self.samples();
        let is_visible = |topic: &str| topics.binary_search_by(|name| name.as_str().cmp(topic)).is_ok();
        let current = samples.lags.current().filter(|(_, topic, _)| samples.failure.is_none() && is_visible(topic));
        let mut groups: BTreeMap<&str, (Option<Since>, TotalLag)> = BTreeMap::new();
        for (group, _, lag) in current {
            let (since, total) = groups.entry(group).or_default();
            *since = (*since).into_iter().chain(lag.since).min_by_key(|since| since.timestamp);
            *total = total.plus(lag.last);
        }
        let lagging = groups.into_iter().filter_map(|(group, (since, total))| Some((group.to_owned(), since?, total)));
        let mut lagging: Vec<_> = lagging.collect();
        lagging.sort_by_key(|(.., total)| Reverse((total.time().map(|time| time.ms), total.records())));
        lagging
    }

    /// Corrects the lag in records, and adds the lag in time and since when it exists. Where the history does not tell
    /// them, the account of `survey` fetches unread records if it may.
    pub(crate) async fn measure_lag(&self, survey: &mut Survey<'_>, groups: &mut [Group], now: i64) {
        let counted = self.samples().lags.estimate(groups, now);
        let is_wanted = |group: &Group, partition: &PartitionLag| {
            Unread::of(partition).is_some_and(|unread| !counted.contains(&unread))
                && (partition.is_countable() || needs_record(group, partition))
        };
        let counts = survey.count_unread(groups, now, is_wanted).await;
        self.samples().lags.complete(groups, &counts, now);
    }

    /// The lag of a group over time, in the topics that its partitions name. `None` if the group has no history.
    pub(crate) fn lag(&self, group: &Group, now: i64, span_ms: i64) -> Option<LagCurves> {
        self.samples().lags.curves(group, now, span_ms)
    }
}

/// Whether the first unread record of a partition is worth a Fetch.
fn needs_record(group: &Group, partition: &PartitionLag) -> bool {
    partition.lag_time.is_none_or(|time| match time.source {
        LagSource::Record => false,
        LagSource::Estimate => time.ms >= LAGGING_MS || group.state == "Empty",
        LagSource::LowerBound => true,
    })
}
