// SPDX-License-Identifier: Apache-2.0
//! Membership in a share group. Its heartbeats let the coordinator initialise the partitions of the topic.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odradek_model::TopicName;
use odradek_wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use odradek_wire::{ApiKey, ErrorCode, Text};
use tokio::time::Instant;

use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

#[derive(Debug)]
pub(super) struct Member {
    group: String,
    pub(super) topic: TopicName,
    /// A UUID as Kafka prints it. Kafka 4.1 accepts no other form.
    pub(super) id: Text,
    /// Whether it has had an assignment. Before that, the partitions of a new group cannot be fetched.
    pub(super) has_started: bool,
    epoch: i32,
    pub(super) next_heartbeat: Instant,
}

impl Member {
    pub(super) fn new(group: String, topic: TopicName) -> Self {
        let mut random = [0; 16];
        aws_lc_rs::rand::fill(&mut random).expect("the system provides random numbers");
        let id = URL_SAFE_NO_PAD.encode(random).into();
        Self { group, topic, id, has_started: false, epoch: JOIN_EPOCH, next_heartbeat: Instant::now() }
    }

    fn subject(&self) -> Subject {
        Subject::Group(self.group.clone())
    }

    /// Joins or stays.
    pub(super) async fn heartbeat(&mut self, client: &mut Client) -> Result<(), Error> {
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
        let mut topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
        self.has_started |= topics.any(|topic| !topic.partitions.is_empty());
        Ok(())
    }

    pub(super) async fn leave(&mut self, client: &mut Client) -> Result<(), Error> {
        if std::mem::replace(&mut self.epoch, JOIN_EPOCH) == JOIN_EPOCH {
            return Ok(());
        }
        let response = self.send(client, LEAVE_EPOCH).await?;
        if is_removed(&response) {
            return Ok(());
        }
        check(|| self.subject(), response.error_code, response.error_message.as_deref())
    }

    /// Each request has the topic, so that each response has the assignment, also after a lost response.
    async fn send(&self, client: &mut Client, member_epoch: i32) -> Result<ShareGroupHeartbeatResponse, Error> {
        let request = |_| ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec![self.topic.as_str().into()]),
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
