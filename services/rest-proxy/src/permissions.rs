// SPDX-License-Identifier: Apache-2.0
//! Checks a caller's permission before it gets something that lasts: a consumer instance, a queue or a stream for writing.
//!
//! The brokers authorise each read and write themselves. But an idle instance or stream sends them nothing, so an account
//! without any ACL could occupy its allowance of these limits.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use odradek_admin::acl::Operation;
use odradek_admin::rights::Rights;
use odradek_client::{Client, Error, Subject};
use odradek_model::TopicName;
use odradek_service::{Caller, RECHECK_INTERVAL};
use odradek_wire::ErrorCode;
use odradek_wire::messages::HeartbeatRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Permissions that a session remembers, in at most 40 KB. An application uses fewer groups and topics.
const MAX_GRANTS: usize = 64;
/// Time for one broker's response, before the next broker gets the request.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);
/// No member has this id, since coordinators end each id with a UUID.
const UNKNOWN_MEMBER: &str = "rest-proxy-permission-check";

#[derive(PartialEq, Eq, Hash)]
pub(crate) enum Permission {
    /// The caller must have checked the length of the name.
    ReadGroup(String),
    ReadTopic(TopicName),
    WriteTopic(TopicName),
}

/// When the brokers last confirmed each permission of a session. Denials are not cached, so a new ACL counts at once.
#[derive(Default)]
struct Grants(Mutex<HashMap<Permission, Instant>>);

impl Permission {
    /// Fails unless the caller has this permission. Without a login there are no other accounts to protect.
    pub(crate) async fn require(self, caller: &Caller) -> Result<(), Error> {
        if caller.account().is_none() {
            return Ok(());
        }
        let grants = caller.state::<Grants>();
        if grants.0.lock().get(&self).is_some_and(|confirmed| confirmed.elapsed() < RECHECK_INTERVAL) {
            return Ok(());
        }
        Box::pin(self.ask_brokers(caller)).await?;
        let mut entries = grants.0.lock();
        if entries.len() >= MAX_GRANTS {
            entries.clear();
        }
        entries.insert(self, Instant::now());
        Ok(())
    }

    async fn ask_brokers(&self, caller: &Caller) -> Result<(), Error> {
        let mut client = caller.client().await?;
        match self {
            Self::ReadGroup(group) => check_group(&mut client, group).await,
            Self::ReadTopic(topic) => check_topic(&mut client, topic, Operation::Read).await,
            Self::WriteTopic(topic) => check_topic(&mut client, topic, Operation::Write).await,
        }
    }
}

/// Brokers report no authorised operations for a group that does not exist yet. But any broker checks Read for a Heartbeat
/// before it looks for the group, and the heartbeat of an unknown member changes nothing.
async fn check_group(client: &mut Client, group: &str) -> Result<(), Error> {
    let request = |_| HeartbeatRequest {
        group_id: group.into(),
        generation_id: -1,
        member_id: UNKNOWN_MEMBER.into(),
        group_instance_id: None,
    };
    let response = client.call_within(BROKER_TIMEOUT, &mut BTreeSet::new(), request).await?;
    if response.error_code == ErrorCode::GroupAuthorizationFailed.code() {
        return Err(Error::refused(Subject::Group(group.to_owned()), ErrorCode::GroupAuthorizationFailed));
    }
    Ok(())
}

/// The topic need not exist.
async fn check_topic(client: &mut Client, topic: &TopicName, operation: Operation) -> Result<(), Error> {
    let reported = client.operations_of_topics(std::slice::from_ref(topic)).await?;
    if reported.values().all(|bits| Rights::from_bits(*bits).allows(operation)) {
        return Ok(());
    }
    Err(Error::refused(Subject::Topic(topic.clone()), ErrorCode::TopicAuthorizationFailed))
}
