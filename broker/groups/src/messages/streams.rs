// SPDX-License-Identifier: Apache-2.0
//! StreamsGroupHeartbeat (KIP-1071).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use super::sender::Sender;
use crate::task::{TaskOffset, Tasks};
use crate::topology::{InternalTopic, Topology};

/// Joins or leaves a streams group, renews the session, and reports the owned tasks. `None` means "unchanged".
///
/// A member is one stream thread. The caller has checked the permissions for the group and the topics of the topology.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct StreamsHeartbeat {
    pub group_id: Arc<str>,
    /// Chosen by the client.
    pub member_id: Arc<str>,
    /// That of the last response, or one of the constants of [`ConsumerHeartbeat`](crate::ConsumerHeartbeat).
    pub member_epoch: i32,
    /// That of the last response.
    pub endpoint_epoch: i32,
    /// Of a static member.
    pub instance_id: Option<Arc<str>>,
    /// Only stored: no assignor uses it.
    pub rack_id: Option<Arc<str>>,
    /// How long the member may take to revoke tasks; -1 on the wire is `None`.
    pub rebalance_timeout_ms: Option<i32>,
    /// In each join, and in no other heartbeat.
    pub topology: Option<Arc<Topology>>,
    /// The three lists of the request together.
    pub owned: Option<Tasks>,
    /// The threads of a process share its state directory.
    pub process_id: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    /// Keys and values.
    pub client_tags: Option<Vec<(Arc<str>, Arc<str>)>>,
    /// How far the member has the state of tasks, also of those that it does not own.
    pub task_offsets: Option<Arc<[TaskOffset]>>,
    /// The ends of their changelogs.
    pub task_end_offsets: Option<Arc<[TaskOffset]>>,
    /// Asks all members to stop.
    pub shutdown_application: bool,
    /// From the request header, empty if null.
    pub client_id: Arc<str>,
    /// Address of the client as Kafka writes it, e.g. `/127.0.0.1`.
    pub client_host: Arc<str>,
}

impl StreamsHeartbeat {
    pub(crate) fn sender(&self) -> Sender<'_> {
        Sender {
            group_id: &self.group_id,
            member_id: &self.member_id,
            member_epoch: self.member_epoch,
            instance_id: self.instance_id.as_ref(),
            rack_id: self.rack_id.as_ref(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
        }
    }

    /// The memory of its lists.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let offsets =
            self.task_offsets.iter().chain(&self.task_end_offsets).map(|offsets| TaskOffset::MAX_BYTES * offsets.len());
        let owned = self.owned.iter().map(|owned| size_of_val(owned.as_slice()));
        self.topology.iter().map(|topology| topology.bytes()).chain(offsets).chain(owned).sum()
    }
}

/// The successful response to [`StreamsHeartbeat`]. A member that has left gets only its id and epoch.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct StreamsHeartbeatResponse {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    /// Time until the next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// Time between two reports of task offsets.
    pub task_offset_interval_ms: i32,
    /// The lag in records up to which a warm-up task counts as caught up.
    pub acceptable_recovery_lag: i64,
    /// All that apply.
    pub statuses: Vec<Status>,
    /// All tasks that the member may run. With `None` it keeps those of the last assignment.
    pub assignment: Option<Tasks>,
    /// A hash of `endpoints`, so it does not rise. 0 if no member has an endpoint.
    pub endpoint_epoch: i32,
    /// Only if the request has another endpoint epoch.
    pub endpoints: Option<Endpoints>,
    /// With [`StatusCode::MissingInternalTopics`]: the topics, with their sizes, that the caller creates as the client.
    pub missing_topics: Arc<[InternalTopic]>,
}

/// A condition that the client logs or acts on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub code: StatusCode,
    /// A sentence for the user.
    pub detail: Arc<str>,
}

impl Status {
    pub(crate) fn new(code: StatusCode, detail: impl Into<Arc<str>>) -> Self {
        Self { code, detail: detail.into() }
    }
}

/// The numbers are those of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusCode {
    /// The member's topology has a lower epoch than the group's.
    StaleTopology = 0,
    /// The client fails after twice the heartbeat interval.
    MissingSourceTopics = 1,
    /// The client fails.
    IncorrectlyPartitionedTopics = 2,
    /// The client waits.
    MissingInternalTopics = 3,
    /// The client stops.
    ShutdownApplication = 4,
    /// The client waits, and processes nothing meanwhile.
    AssignmentDelayed = 5,
    /// Must not be sent with version 0, whose clients fail on unknown codes.
    MissingClientTags = 6,
}

/// The `application.server` of a process.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Endpoint {
    pub host: Arc<str>,
    pub port: u16,
}

/// The input partitions of the tasks at one endpoint, by topic.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct EndpointPartitions<'a> {
    pub active: BTreeMap<&'a str, Vec<i32>>,
    pub standby: BTreeMap<&'a str, Vec<i32>>,
}

/// The endpoints of a group, which are computed when they are read: do that after releasing the coordinator. Equal only to
/// its clones.
#[derive(Clone, Debug)]
pub struct Endpoints(pub(crate) Arc<dyn EndpointSource>);

/// One version of a group, with the methods of [`Endpoints`].
pub(crate) trait EndpointSource: Debug + Send + Sync {
    fn approximate_bytes(&self) -> usize;

    fn partitions(&self) -> BTreeMap<&Endpoint, EndpointPartitions<'_>>;
}

impl Endpoints {
    /// An estimate of the size of [`Self::partitions`] in a response, as if no endpoint had two partitions of a topic.
    pub fn approximate_bytes(&self) -> usize {
        self.0.approximate_bytes()
    }

    /// Takes time in proportion to the members and the result.
    pub fn partitions(&self) -> BTreeMap<&Endpoint, EndpointPartitions<'_>> {
        self.0.partitions()
    }
}

impl PartialEq for Endpoints {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Endpoints {}
