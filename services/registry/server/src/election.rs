// SPDX-License-Identifier: Apache-2.0
//! Elects the instance that writes, using the same group protocol as Confluent's registry.
//!
//! The election only serves to avoid conflicts. If two instances both believe that they are the leader, the producer
//! epoch keeps the log safe.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_client::{Error, GroupMember, GroupProtocol};
use odradek_wire::messages::{JoinGroupResponse, SyncGroupRequestAssignment};
use serde_json::{Value, json};
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::brokers::{Brokers, REQUEST_TIMEOUT, RETRY_BACKOFF, within};
use crate::log::Log;
use crate::options::Peers;

/// Writes pause for the session timeout after a leader has crashed, so it is the lowest that brokers allow by default.
const PROTOCOL: GroupProtocol =
    GroupProtocol { protocol_type: "sr", name: "v0", session_timeout_ms: 6_000, rebalance_timeout_ms: 6_000 };
/// Writes pause for up to this time after a leader has left.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The rebalance timeout, and the time for a request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The URL of the elected instance. Each heartbeat confirms it with a new value.
pub(crate) type Elected = Option<Arc<str>>;

/// The metadata of this instance in the group.
pub(crate) fn identity(peers: &Peers) -> Value {
    let scheme = if peers.tls.is_some() { "https" } else { "http" };
    json!({"version": 1, "host": peers.host, "port": peers.port, "master_eligibility": true, "scheme": scheme})
}

/// The URL in the metadata of a member.
pub(crate) fn url_of(identity: &Value) -> Option<Arc<str>> {
    let (host, port) = (identity["host"].as_str()?, identity["port"].as_u64()?);
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Some(format!("{}://{host}:{port}", identity["scheme"].as_str().unwrap_or("http")).into())
}

pub(crate) struct Election {
    log: Arc<Log>,
    brokers: Brokers,
    member: GroupMember,
    identity: Value,
    elected: watch::Sender<Elected>,
}

impl Election {
    pub(crate) fn new(
        log: Arc<Log>,
        brokers: Brokers,
        group: String,
        identity: Value,
        elected: watch::Sender<Elected>,
    ) -> Self {
        Self { log, brokers, member: GroupMember::new(group, PROTOCOL), identity, elected }
    }

    /// Takes part until the sender of `stop` is dropped, and then leaves the group.
    pub(crate) async fn run(mut self, stop: oneshot::Receiver<()>) {
        tokio::select! {
            () = Box::pin(self.take_part()) => {}
            _ = stop => {}
        }
        self.elected.send_replace(None);
        let leave = async { self.member.leave(self.brokers.client().await?).await };
        if let Err(error) = within(REQUEST_TIMEOUT, "LeaveGroup", Box::pin(leave)).await {
            tracing::info!(%error, "cannot leave the group of the registry; the session will expire");
        }
    }

    async fn take_part(&mut self) {
        // An instance that is still replaying the log would delay all writes as the leader.
        while self.log.catch_up().await.is_err() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
        let (mut is_member, mut last_warning) = (false, String::new());
        loop {
            let outcome = if is_member { Box::pin(self.heartbeat()).await } else { Box::pin(self.join()).await };
            match outcome {
                Ok(()) => is_member = true,
                Err(error) if self.member.prepare_rejoin(&error) => {
                    is_member = false;
                    sleep(RETRY_BACKOFF).await;
                    continue;
                }
                Err(error) if error.is_retriable() => {
                    tracing::debug!(%error, "group coordinator is unavailable; the leader of the registry stays");
                    self.brokers.recover(&error).await;
                }
                Err(error) if error.to_string() != last_warning => {
                    tracing::warn!(%error, "cannot take part in the election of the registry; retrying");
                    last_warning = error.to_string();
                }
                Err(_) => {}
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn heartbeat(&mut self) -> Result<(), Error> {
        within(REQUEST_TIMEOUT, "Heartbeat", self.member.heartbeat(self.brokers.client().await?)).await?;
        self.elected.send_modify(|_| {});
        Ok(())
    }

    async fn join(&mut self) -> Result<(), Error> {
        let client = self.brokers.client().await?;
        let joined =
            within(JOIN_TIMEOUT, "JoinGroup", self.member.join(client, self.identity.to_string().into())).await?;
        let assignments = assign(&joined, &self.identity, self.log.announced_leader.borrow().as_deref());
        let assignment = within(JOIN_TIMEOUT, "SyncGroup", self.member.sync(client, &joined, assignments)).await?;
        let leader = url_of(&parse(&assignment)["master_identity"]);
        if self.elected.send_replace(leader.clone()) != leader {
            tracing::info!(
                leader = leader.as_deref(),
                generation = joined.generation_id,
                "registry has elected a leader"
            );
        }
        Ok(())
    }
}

/// Null for anything that another member should not have sent.
fn parse(bytes: &[u8]) -> Value {
    /// Ten times the size of an assignment with the longest host name.
    const MAX_BYTES: usize = 4096;
    Some(bytes)
        .filter(|bytes| bytes.len() <= MAX_BYTES)
        .and_then(|bytes| serde_json::from_slice(bytes).ok())
        .unwrap_or_default()
}

/// Keeps the leader that the log names, or else chooses this instance. Any other member may be unable to write. Only the
/// response of the group's leader has members.
fn assign(joined: &JoinGroupResponse, own: &Value, announced: Option<&str>) -> Vec<SyncGroupRequestAssignment> {
    let mut members = joined.members.iter().map(|member| (&member.member_id, parse(&member.metadata)));
    let current = members.find(|(_, identity)| announced.is_some() && url_of(identity).as_deref() == announced);
    let (id, identity) = current.unwrap_or_else(|| (&joined.member_id, own.clone()));
    let assignment = json!({"version": 1, "error": 0, "master": id.as_str(), "master_identity": identity});
    let assignment = Bytes::from(assignment.to_string());
    let ids = joined.members.iter().map(|member| member.member_id.clone());
    ids.map(|member_id| SyncGroupRequestAssignment { member_id, assignment: assignment.clone() }).collect()
}
