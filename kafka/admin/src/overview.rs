// SPDX-License-Identifier: Apache-2.0
//! The state of a cluster at a glance: health, brokers, topics, the lag of groups, and replicas that move.
//!
//! People look at the overview when something is wrong, so a [`Survey`] never retries a request and waits only briefly
//! for each broker. Each result contains what the responding brokers reported, and a list `missing` that says what
//! could not be retrieved and why.
//!
//! No result names the active controller, because in Metadata and DescribeCluster responses a broker reports an
//! arbitrary live broker as the controller.

mod backup;
mod brokers;
mod bucket_reports;
mod clients;
mod findings;
mod groups;
mod health;
mod jobs;
mod lag;
mod layout;
mod leaderless;
mod members;
mod moves;
mod tables;
mod tasks;
mod tiering;
mod topics;
mod traffic;
mod transactions;
mod unread;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_client::{Client, Subject};
use odradek_wire::{ErrorCode, Request};

pub use odradek_records::UnreadRecords;

pub use self::backup::{Backup, BackupHistory};
pub use self::brokers::{Broker, BrokerDetails, BrokerState, BrokerTopic, Volume};
pub use self::clients::{ClientFigures, ClientLibrary, ClientList, ConnectedClient};
pub use self::findings::{AffectedReplica, AffectedReplicas, Findings, SetAsideDirectories, SetAsideDirectory};
pub use self::groups::{Group, GroupList};
pub use self::health::{Health, PartitionName, Problem, ProblemKind, Since};
pub use self::jobs::Jobs;
pub(crate) use self::jobs::REDRIVE_SUFFIX;
pub use self::lag::{LAGGING_MS, LagAccuracy, LagSource, LagTime, PartitionLag, TotalLag};
pub use self::layout::PartitionEnd;
pub use self::leaderless::{BucketCopy, Leaderless, LeaderlessPartition};
pub(crate) use self::members::MemberReader;
pub use self::members::{ConsumerMember, GroupMember, Rebalance, StreamsMember, format_partitions};
pub use self::moves::{MovingPartition, NewReplica};
pub use self::tables::{CapturedTable, TableList};
pub use self::tasks::{Task, format_tasks};
pub use self::tiering::{BucketConflict, StoreReport, TieredSizes};
pub use self::topics::{PartitionReplicas, Replica, ReplicaState, TopicList, TopicPartitions, TopicSummary};
pub use self::traffic::{BrokerTraffic, ClusterTraffic, PartitionTraffic, Throughput, TopicTraffic, TrafficOrder};
pub use self::transactions::BlockingTransaction;
pub use self::unread::{Unread, UnreadCounts};
pub use self::verdict::{Severity, Verdict, VerdictKind};
use crate::Error;

/// Time for a broker's response, with a new connection. Metadata for 100,000 partitions takes about 0.1 s, and a
/// connection with TLS and SCRAM six round trips.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Successive requests for one result. A broker that fails to respond gets no further request, so it delays the result
/// only once.
#[derive(Debug)]
pub struct Survey<'a> {
    pub(crate) client: &'a mut Client,
    silent: BTreeSet<i32>,
    missing: Vec<String>,
}

/// A part of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rows {
    /// Number of rows before the part.
    pub skip: usize,
    /// Largest number of rows in the part.
    pub limit: usize,
}

impl Rows {
    /// The whole list.
    pub const ALL: Self = Self { skip: 0, limit: usize::MAX };
}

/// Everything that changes over time, for a history.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// Problems, brokers and replicas that move.
    pub health: Health,
    /// For each topic, its partitions by index.
    pub ends: BTreeMap<String, Vec<PartitionEnd>>,
    /// For each topic, the bytes of its partitions on their leaders.
    pub sizes: BTreeMap<String, Vec<Option<i64>>>,
    /// Groups with their offsets, without members.
    pub groups: Vec<Group>,
    /// The load of each live broker.
    pub loads: Vec<BrokerTraffic>,
}

impl<'a> Survey<'a> {
    /// Starts a survey with the permissions of this client's account.
    pub fn new(client: &'a mut Client) -> Self {
        Self { client, silent: BTreeSet::new(), missing: Vec::new() }
    }

    /// Sentences about what the results so far lack.
    pub fn missing(&self) -> &[String] {
        &self.missing
    }

    /// Reads the health, the ends of all partitions and the offsets of all groups. Needs only the right to describe.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn sample(&mut self) -> Result<Sample, Error> {
        let layout = self.layout(None).await?;
        let health = self.health_of(&layout).await;
        let loads = self.traffic_of(&layout, TrafficOrder::default(), 0).await.brokers;
        // The other order could find committed offsets above the ends.
        let mut groups = self.list_groups("").await.groups;
        self.read_offsets(&mut groups).await;
        let ends = self.ends(&layout.topics).await;
        let sizes = self.leader_sizes(&layout.topics).await;
        self.read_ranges(&mut groups, layout.topics, &ends).await;
        Ok(Sample { health, ends, sizes, groups, loads })
    }

    /// Sends a request to any broker, and to the next one if that does not respond.
    async fn ask_any<R: Request>(&mut self, request: impl Fn(i16) -> R) -> Result<R::Response, odradek_client::Error> {
        self.client.call_within(RESPONSE_TIMEOUT, &mut self.silent, request).await
    }

    /// Sends requests to several brokers at the same time, and returns the responses that arrive.
    async fn ask<R: Request>(&mut self, requests: BTreeMap<i32, R>) -> BTreeMap<i32, R::Response> {
        let requests = self.without_silent(requests);
        let outcomes = self.client.call_brokers_within(RESPONSE_TIMEOUT, requests).await;
        self.note_failures(outcomes)
    }

    /// Removes the requests to brokers that are unknown or do not respond.
    fn without_silent<R>(&mut self, mut requests: BTreeMap<i32, R>) -> BTreeMap<i32, R> {
        let known: BTreeSet<i32> = self.client.brokers().collect();
        requests.retain(|broker, _| known.contains(broker));
        let skipped: Vec<i32> = requests.keys().copied().filter(|broker| self.silent.contains(broker)).collect();
        for broker in skipped {
            requests.remove(&broker);
            self.note_silent(broker);
        }
        requests
    }

    /// Returns the responses that have arrived.
    fn note_failures<T>(&mut self, outcomes: BTreeMap<i32, Result<T, odradek_client::Error>>) -> BTreeMap<i32, T> {
        let mut responses = BTreeMap::new();
        for (broker, outcome) in outcomes {
            match outcome {
                Ok(response) => drop(responses.insert(broker, response)),
                Err(odradek_client::Error::Unreachable { .. }) => self.note_silent(broker),
                Err(error) => self.note(format!("The figures of broker {broker} are missing: {error}.")),
            }
        }
        responses
    }

    fn note_silent(&mut self, broker: i32) {
        self.silent.insert(broker);
        self.note(format!("Broker {broker} does not respond, so its figures are missing."));
    }

    /// Notes that a broker refused to tell `what`, a noun in the plural.
    fn note_refusal(&mut self, what: &str, code: i16) {
        let reason = match ErrorCode::from_code(code) {
            Some(ErrorCode::ClusterAuthorizationFailed) => {
                "this account needs the Describe permission on the cluster".into()
            }
            Some(known) => format!("a broker answered {}", known.name()),
            None => format!("a broker answered with error {code}"),
        };
        self.note(format!("{what} are missing: {reason}."));
    }

    fn note(&mut self, sentence: String) {
        if !self.missing.contains(&sentence) {
            self.missing.push(sentence);
        }
    }
}

fn refused(subject: Subject, code: i16) -> Error {
    odradek_client::Error::Refused { subject, code, message: None }.into()
}

/// Whether a name has all words of a search, in any case.
fn matches(name: &str, words: &[String]) -> bool {
    words.is_empty() || {
        let name = name.to_lowercase();
        words.iter().all(|word| name.contains(word))
    }
}

/// The words of a search, for [`matches`]. Each is there once: a URL can repeat a word 30,000 times.
fn search_words(search: &str) -> Vec<String> {
    let words: BTreeSet<String> = search.split_whitespace().map(str::to_lowercase).collect();
    Vec::from_iter(words)
}

/// A number with commas between groups of three digits: `1,204`.
pub fn grouped_digits(number: i64) -> String {
    let digits = number.unsigned_abs().to_string();
    let mut text = String::from(if number < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_needs_all_of_its_words_in_any_case() {
        let found = |search| matches("Shop.Orders.v2", &search_words(search));
        assert_eq!(["", " ", "orders", "V2 shop", "orders v3"].map(found), [true, true, true, true, false]);
    }

    #[test]
    fn digits_are_in_groups_of_three() {
        let texts = [0, 999, 1204, -100_000, i64::MAX].map(grouped_digits);
        assert_eq!(texts, ["0", "999", "1,204", "-100,000", "9,223,372,036,854,775,807"]);
    }
}
