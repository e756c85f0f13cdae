// SPDX-License-Identifier: Apache-2.0
//! Membership in a share group: heartbeats, and the partitions that the coordinator assigns.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odradek_model::TopicName;
use odradek_wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use odradek_wire::{ApiKey, ErrorCode, Text};
use tokio::time::Instant;
use uuid::Uuid;

use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) group: String,
    pub(super) topics: Vec<TopicName>,
    /// A UUID as Kafka prints it. Kafka 4.1 accepts no other form.
    pub(super) id: Text,
    /// Topic ids and indexes.
    pub(super) assigned: BTreeSet<(Uuid, i32)>,
    epoch: i32,
    next_heartbeat: Instant,
}

impl Member {
    pub(super) fn new(group: String, topics: Vec<TopicName>) -> Self {
        let mut random = [0; 16];
        aws_lc_rs::rand::fill(&mut random).expect("the system provides random numbers");
        let id = URL_SAFE_NO_PAD.encode(random).into();
        Self { group, topics, id, assigned: BTreeSet::new(), epoch: JOIN_EPOCH, next_heartbeat: Instant::now() }
    }

    pub(super) fn subject(&self) -> Subject {
        Subject::Group(self.group.clone())
    }

    /// Joins or stays. Returns whether the assignment has changed.
    pub(super) async fn heartbeat_if_due(&mut self, client: &mut Client) -> Result<bool, Error> {
        if Instant::now() < self.next_heartbeat {
            return Ok(false);
        }
        let mut response = self.send(client, self.epoch).await?;
        if self.epoch != JOIN_EPOCH && is_removed(&response) {
            self.epoch = JOIN_EPOCH;
            response = self.send(client, JOIN_EPOCH).await?;
        }
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::UnsupportedVersion) => return Err(Error::Unsupported { api: ApiKey::ShareGroupHeartbeat }),
            Some(ErrorCode::GroupIdNotFound) => {
                let reason = "it is not a share group; a queue needs another name".to_owned();
                return Err(Error::Unreadable { subject: self.subject(), reason });
            }
            _ => check(|| self.subject(), response.error_code, response.error_message.as_deref())?,
        }
        self.epoch = response.member_epoch;
        let interval = Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap_or(0));
        self.next_heartbeat = Instant::now() + interval;
        let Some(assignment) = response.assignment else { return Ok(false) };
        let topics = assignment.topic_partitions.iter();
        let assigned = topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect();
        Ok(std::mem::replace(&mut self.assigned, assigned) != self.assigned)
    }

    pub(super) async fn leave(&mut self, client: &mut Client) -> Result<(), Error> {
        self.assigned.clear();
        if std::mem::replace(&mut self.epoch, JOIN_EPOCH) == JOIN_EPOCH {
            return Ok(());
        }
        let response = self.send(client, LEAVE_EPOCH).await?;
        if is_removed(&response) {
            return Ok(());
        }
        check(|| self.subject(), response.error_code, response.error_message.as_deref())
    }

    /// Each request has the topics, so that each response has the assignment, also after a lost response.
    async fn send(&self, client: &mut Client, member_epoch: i32) -> Result<ShareGroupHeartbeatResponse, Error> {
        let request = |_| ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(self.topics.iter().map(|topic| topic.as_str().into()).collect()),
        };
        client.call_coordinator(&self.group, REQUEST_TIMEOUT, request, |response| response.error_code).await
    }
}

fn is_removed(response: &ShareGroupHeartbeatResponse) -> bool {
    matches!(
        ErrorCode::from_code(response.error_code),
        Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound)
    )
}
