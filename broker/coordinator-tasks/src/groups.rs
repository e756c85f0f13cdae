// SPDX-License-Identifier: Apache-2.0
//! The group coordinators of this broker. Each one uses a partition of `__consumer_offsets` as its log.
use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator::MemoryBudget;
use odradek_groups::{
    Assignor, ConsumerGroupDescription, ConsumerSettings, GroupCoordinator, GroupDefault, GroupDescription, GroupError,
    GroupRequest, GroupResponse, GroupSettings, GroupSummary, GroupType, LowerRestoredOffsets, MigrationPolicy,
    Refusal, ShareGroupDescription, ShareSettings, StreamsGroupDescription, StreamsSettings, TypedRequest,
};
use odradek_metadata::BrokerSettings;
use odradek_model::{Account, BrokerSetting, GroupSetting, TopicId};
use odradek_records::TransactionMarker;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Coordinators;

/// The group coordinators of this broker.
pub type GroupCoordinators = Coordinators<GroupCoordinator>;

/// The settings of the group coordinators, which share `memory_bytes`.
pub fn group_settings(settings: &BrokerSettings, memory_bytes: usize) -> GroupSettings {
    let number = |name: &str| settings.number(name);
    GroupSettings {
        min_session_timeout_ms: number("group.min.session.timeout.ms") as i32,
        max_session_timeout_ms: number("group.max.session.timeout.ms") as i32,
        initial_rebalance_delay_ms: number("group.initial.rebalance.delay.ms") as i32,
        max_size: number("group.max.size") as usize,
        offset_metadata_max_size: number("offset.metadata.max.bytes") as usize,
        offsets_commit_timeout_ms: number("offsets.commit.timeout.ms"),
        offsets_retention_ms: number("offsets.retention.minutes") * 60_000,
        is_offsets_retention_configured: settings.configured_number("offsets.retention.minutes").is_some(),
        offsets_retention_check_interval_ms: number("offsets.retention.check.interval.ms"),
        memory: MemoryBudget::new(memory_bytes),
        consumer: consumer_settings(settings),
        streams: streams_settings(settings),
        share: ShareSettings {
            session_timeout_ms: group_default(settings, "share.session.timeout.ms"),
            heartbeat_interval_ms: group_default(settings, "share.heartbeat.interval.ms"),
            assignment_interval_ms: group_default(settings, "share.assignment.interval.ms"),
            max_size: number("group.share.max.size") as usize,
            initialize_retry_interval_ms: number("group.share.initialize.retry.interval.ms") as i32,
        },
        ..GroupSettings::default()
    }
}

/// The broker's default and bounds for the group setting `name`.
fn group_default(settings: &BrokerSettings, name: &str) -> GroupDefault {
    let setting = GroupSetting::find(name).expect("the table of group settings has the name");
    let number = |setting: BrokerSetting| settings.number(setting.name) as i32;
    GroupDefault {
        value: number(setting.default),
        min: setting.min.map_or(0, number),
        max: setting.max.map_or(i32::MAX, number),
    }
}

fn streams_settings(settings: &BrokerSettings) -> StreamsSettings {
    StreamsSettings {
        session_timeout_ms: group_default(settings, "streams.session.timeout.ms"),
        heartbeat_interval_ms: group_default(settings, "streams.heartbeat.interval.ms"),
        assignment_interval_ms: group_default(settings, "streams.assignment.interval.ms"),
        num_standby_replicas: group_default(settings, "streams.num.standby.replicas"),
        initial_rebalance_delay_ms: group_default(settings, "streams.initial.rebalance.delay.ms"),
        task_offset_interval_ms: group_default(settings, "streams.task.offset.interval.ms"),
        max_size: settings.number("group.streams.max.size") as usize,
        acceptable_recovery_lag: settings.number("group.streams.acceptable.recovery.lag"),
        rack_aware_assignment_tags: settings.text("group.streams.rack.aware.assignment.tags").to_owned(),
    }
}

fn consumer_settings(settings: &BrokerSettings) -> ConsumerSettings {
    let assignor = |name| match name {
        "uniform" => Assignor::Uniform,
        "range" => Assignor::Range,
        other => unreachable!("the table of broker settings has no assignor {other}"),
    };
    ConsumerSettings {
        session_timeout_ms: group_default(settings, "consumer.session.timeout.ms"),
        heartbeat_interval_ms: group_default(settings, "consumer.heartbeat.interval.ms"),
        assignment_interval_ms: group_default(settings, "consumer.assignment.interval.ms"),
        max_size: settings.number("group.consumer.max.size") as usize,
        assignors: settings.text("group.consumer.assignors").split(',').map(assignor).collect(),
        migration_policy: match settings.text("group.consumer.migration.policy") {
            "bidirectional" => MigrationPolicy::Bidirectional,
            "upgrade" => MigrationPolicy::Upgrade,
            "downgrade" => MigrationPolicy::Downgrade,
            "disabled" => MigrationPolicy::Disabled,
            other => unreachable!("the table of broker settings has no migration policy {other}"),
        },
        regex_refresh_interval_ms: settings.number("group.consumer.regex.refresh.interval.ms"),
    }
}

/// The response to a request, which may still have to be awaited.
#[derive(Debug)]
pub enum GroupResponseFuture<R> {
    /// The response.
    Ready(Box<Result<R, GroupError>>),
    /// The response follows.
    Pending {
        /// Receives the response.
        response: oneshot::Receiver<GroupResponse>,
        /// Reads it.
        read: fn(GroupResponse) -> Option<R>,
        /// The request fails with [`GroupError::CoordinatorNotAvailable`] at this time; `None` if the coordinator has
        /// a timer for it. Not a duration, since a handler awaits the responses for several groups one after another.
        deadline: Option<Instant>,
    },
}

/// The response as the type of its request determines.
fn typed<R>(read: fn(GroupResponse) -> Option<R>, response: GroupResponse) -> R {
    read(response).expect("a coordinator responds to a request with the response of its kind")
}

impl<R> GroupResponseFuture<R> {
    /// Whether the response is known.
    pub fn is_ready(&self) -> bool {
        matches!(self, Self::Ready(_))
    }

    /// Returns the response.
    ///
    /// # Errors
    /// Returns [`GroupError::NotCoordinator`] if this broker does not coordinate the group.
    ///
    /// # Panics
    /// Unless [`Self::is_ready`].
    pub fn take_ready(self) -> Result<R, GroupError> {
        match self {
            Self::Ready(outcome) => *outcome,
            Self::Pending { .. } => panic!("the response is not ready"),
        }
    }

    /// Waits for the response.
    ///
    /// # Errors
    /// Returns [`GroupError::CoordinatorNotAvailable`] if the request's deadline passes, and
    /// [`GroupError::NotCoordinator`] if this broker does not coordinate the group or stops doing so before it
    /// responds.
    pub async fn wait(self) -> Result<R, GroupError> {
        match self {
            Self::Ready(outcome) => *outcome,
            Self::Pending { response, read, deadline } => {
                let response = match deadline {
                    None => response.await,
                    Some(deadline) => {
                        let in_time = timeout_at(deadline, response).await;
                        in_time.map_err(|_| GroupError::CoordinatorNotAvailable)?
                    }
                };
                // The coordinator was dropped with the request.
                response.map(|response| typed(read, response)).map_err(|_| GroupError::NotCoordinator)
            }
        }
    }
}

impl GroupCoordinators {
    /// Starts a request that charges no account, because it creates no state or comes from the broker itself.
    pub fn start<T: TypedRequest>(self: &Arc<Self>, group_id: &str, request: T) -> GroupResponseFuture<T::Response> {
        self.start_for(&Account::COMMON, group_id, request)
    }

    /// Starts a request of a group, and charges the state that it creates to `account`.
    pub fn start_for<T: TypedRequest>(
        self: &Arc<Self>,
        account: &Account,
        group_id: &str,
        request: T,
    ) -> GroupResponseFuture<T::Response> {
        let request = request.into();
        let deadline = self.request_deadline(&request);
        // `NOT_COORDINATOR` makes clients send FindCoordinator, which creates the offsets topic if it does not exist.
        let Some(mut response) = self.request(account, group_id, request) else {
            return GroupResponseFuture::Ready(Box::new(Err(GroupError::NotCoordinator)));
        };
        match response.try_recv() {
            Ok(response) => GroupResponseFuture::Ready(Box::new(Ok(typed(T::response, response)))),
            Err(_) => GroupResponseFuture::Pending { response, read: T::response, deadline },
        }
    }

    /// Ends a producer's transaction in one partition of `__consumer_offsets`, and returns once its offsets are applied.
    ///
    /// # Errors
    /// Fails if this broker is not the group coordinator, or if the marker is rejected or not committed. The sender
    /// repeats the marker, unless it is fenced.
    pub async fn end_transaction(
        self: &Arc<Self>,
        partition: i32,
        marker: TransactionMarker,
    ) -> Result<(), GroupError> {
        self.change_all_groups(partition, marker).await
    }

    /// Lowers the offsets in one partition of `__consumer_offsets` to the ends of the restored partitions, and returns once
    /// all changes are committed.
    ///
    /// # Errors
    /// Fails if this broker is not the coordinator or is still loading, if no restore is running, or if the changes are not
    /// committed in time. The next call continues with the remaining offsets.
    pub async fn lower_restored_offsets(self: &Arc<Self>, partition: i32) -> Result<(), GroupError> {
        self.change_all_groups(partition, LowerRestoredOffsets).await
    }

    /// Executes a request that concerns all groups in one partition of `__consumer_offsets`.
    async fn change_all_groups<T: TypedRequest<Response = Option<GroupError>>>(
        self: &Arc<Self>,
        partition: i32,
        request: T,
    ) -> Result<(), GroupError> {
        let hosted = self.coordinator_with(partition).ok_or(GroupError::NotCoordinator)?;
        let request: GroupRequest = request.into();
        let deadline = self.request_deadline(&request);
        let response = self.request_to(&hosted, &Account::COMMON, request);
        let error = GroupResponseFuture::Pending { response, read: T::response, deadline }.wait().await?;
        error.map_or(Ok(()), Err)
    }

    /// `offsets.commit.timeout.ms` for requests that wait only for the journal. As in Kafka, their change may still be
    /// committed later. For the other requests the coordinator has timers.
    fn request_deadline(&self, request: &GroupRequest) -> Option<Instant> {
        let is_write = match request {
            GroupRequest::Commit(_)
            | GroupRequest::CommitInTransaction(_)
            | GroupRequest::EndTransaction(_)
            | GroupRequest::Leave(_)
            | GroupRequest::DeleteGroup(_)
            | GroupRequest::CopyOffsets(_)
            | GroupRequest::LowerOffsets(_)
            | GroupRequest::DeleteOffsets(_) => true,
            // A first JoinGroup only returns a member id. For a new group it waits for the group's first record.
            GroupRequest::Join(join) => {
                join.member_id.is_empty() && join.requires_known_member_id && join.group_instance_id.is_none()
            }
            GroupRequest::Sync(_)
            | GroupRequest::Heartbeat(_)
            | GroupRequest::ConsumerHeartbeat(_)
            | GroupRequest::StreamsHeartbeat(_)
            | GroupRequest::ShareHeartbeat(_)
            | GroupRequest::ShareOffsets(_)
            | GroupRequest::Fetch(_) => false,
        };
        is_write.then(|| Instant::now() + Duration::from_millis(self.settings.offsets_commit_timeout_ms.max(0) as u64))
    }

    /// Deletes the committed offsets of deleted topics.
    pub fn topics_deleted(self: &Arc<Self>, topics: &[(&str, TopicId)]) {
        for hosted in self.all() {
            let mut state = self.lock(&hosted);
            let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
            state.coordinator.change(now, wall_ms, |groups| groups.topics_deleted(topics));
            self.carry_out(&hosted, &mut state);
        }
    }

    /// The groups that this broker coordinates, ordered by partition of the offsets topic and by id.
    ///
    /// # Errors
    /// If a coordinator is loading. Unloaded coordinators are skipped.
    pub fn list(&self) -> Result<Vec<GroupSummary>, GroupError> {
        let mut groups = Vec::new();
        for hosted in self.all() {
            let state = hosted.lock();
            let machine = state.coordinator.machine();
            match machine.check_serving() {
                Ok(()) => groups.extend(machine.groups()),
                Err(GroupError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(groups)
    }

    /// Describes one classic group.
    ///
    /// # Errors
    /// Returns [`GroupError::NotCoordinator`] if this broker does not coordinate the group. Also fails if the
    /// coordinator is still loading, or no classic group has this id.
    pub fn describe(&self, group_id: &str) -> Result<GroupDescription, GroupError> {
        let hosted = self.coordinator_of(group_id).ok_or(GroupError::NotCoordinator)?;
        hosted.lock().coordinator.machine().describe(group_id)
    }

    /// Describes one consumer group.
    ///
    /// # Errors
    /// Fails if this broker does not coordinate the group, the coordinator is still loading, or no group of this type
    /// has the id.
    pub fn describe_consumer_group(&self, group_id: &str) -> Result<ConsumerGroupDescription, Refusal> {
        let hosted = self.coordinator_of(group_id).ok_or(GroupError::NotCoordinator)?;
        hosted.lock().coordinator.machine().describe_consumer_group(group_id)
    }

    /// Describes one streams group.
    ///
    /// # Errors
    /// Fails if this broker does not coordinate the group, the coordinator is still loading, or no group of this type
    /// has the id.
    pub fn describe_streams_group(&self, group_id: &str) -> Result<StreamsGroupDescription, Refusal> {
        let hosted = self.coordinator_of(group_id).ok_or(GroupError::NotCoordinator)?;
        hosted.lock().coordinator.machine().describe_streams_group(group_id)
    }

    /// Describes one share group.
    ///
    /// # Errors
    /// Fails if this broker does not coordinate the group, the coordinator is still loading, or no group of this type
    /// has the id.
    pub fn describe_share_group(&self, group_id: &str) -> Result<ShareGroupDescription, Refusal> {
        let hosted = self.coordinator_of(group_id).ok_or(GroupError::NotCoordinator)?;
        hosted.lock().coordinator.machine().describe_share_group(group_id)
    }

    /// `None` unless this broker has the group.
    pub fn group_type(&self, group_id: &str) -> Option<GroupType> {
        self.coordinator_of(group_id)?.lock().coordinator.machine().group_type(group_id)
    }
}
