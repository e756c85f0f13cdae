// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupHeartbeat (KIP-848).

use std::fmt::Debug;
use std::sync::Arc;

use super::sender::Sender;
use crate::partitions::Partitions;

/// The permissions of the client that sent a request. Jobs use them on other threads.
pub trait TopicPermissions: Debug + Send + Sync {
    /// Whether the client has the Describe permission. A refusal is not logged.
    fn may_describe(&self, topic: &str) -> bool;
}

/// Shared [`TopicPermissions`]; equal only to its clones.
#[derive(Clone, Debug)]
pub struct Requester(pub Arc<dyn TopicPermissions>);

impl PartialEq for Requester {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Requester {}

/// Joins or leaves a consumer group, renews the session, and reports the owned partitions. `None` means "unchanged".
///
/// The caller has checked the permissions for the group and the named topics, and [`Self::check_regex`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeat {
    pub group_id: Arc<str>,
    /// Chosen by the client. For version 0 with epoch 0 and no id, the caller chooses a random one.
    pub member_id: Arc<str>,
    /// That of the last response, or one of the constants.
    pub member_epoch: i32,
    /// Of a static member.
    pub instance_id: Option<Arc<str>>,
    /// Only stored: no assignor uses it.
    pub rack_id: Option<Arc<str>>,
    /// How long the member may take to revoke partitions; -1 on the wire is `None`.
    pub rebalance_timeout_ms: Option<i32>,
    /// In any order.
    pub topic_names: Option<Vec<Arc<str>>>,
    /// RE2 syntax. An empty one removes the member's regex.
    pub topic_regex: Option<Arc<str>>,
    /// The name of the assignor that the member prefers.
    pub assignor: Option<Arc<str>>,
    pub owned: Option<Partitions>,
    /// From the request header, empty if null.
    pub client_id: Arc<str>,
    /// Address of the client as Kafka writes it, e.g. `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// Limits the topics that the member's regex matches.
    pub requester: Requester,
}

impl ConsumerHeartbeat {
    /// The member joins, or returns after it was fenced.
    pub const JOIN_EPOCH: i32 = 0;
    /// The member leaves and releases its partitions.
    pub const LEAVE_EPOCH: i32 = -1;
    /// A static member leaves. Its partitions wait for its return until the session expires.
    pub const STATIC_LEAVE_EPOCH: i32 = -2;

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
}

/// The successful response to [`ConsumerHeartbeat`] and [`ShareHeartbeat`](crate::ShareHeartbeat).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeatResponse {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    /// Time until the next heartbeat; 0 for a member that has left.
    pub heartbeat_interval_ms: i32,
    /// All partitions that the member may use. With `None` it keeps those of the last assignment.
    pub assignment: Option<Partitions>,
}
