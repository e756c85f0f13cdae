// SPDX-License-Identifier: Apache-2.0
//! Checks the permissions for setting a group's dead letter topic, and creates that topic automatically.
//!
//! The brokers copy records on behalf of the client that changes the setting, so that client must be allowed to copy
//! the records itself. For topics that the group reads only later, `queues::letter_author` checks this before each write.
use odradek_metadata::{
    ACCEPTS_DEAD_LETTERS, AlterSettings, CreateTopicError, DEAD_LETTER_AUTHORS, NewTopic, ResourceChanges,
    SettingOperation, SettingsResource, creates_dead_letter_topic,
};
use odradek_model::{DEAD_LETTER_TOPIC, TopicId};
use odradek_net::{ConnectionContext, Flow};
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::ErrorCode;
use tokio::time::{Instant, timeout_at};

use super::mutation_quota::QUOTA_EXCEEDED;
use super::{ApiError, execute};
use crate::authorization::Access;
use crate::broker::Broker;
use crate::client_quotas::QuotaClient;
use crate::error_table::{alter_settings_code, controller_code};
use crate::queues::{client, letter_author};
use crate::request::RequestContext;

/// The client that changes settings.
pub(super) struct Administrator {
    pub(super) client: Flow,
    pub(super) access: Access,
    connection: ConnectionContext,
    /// The value for one of the [`DEAD_LETTER_AUTHORS`]. `None` if ACLs do not apply to the client.
    author: Option<String>,
    quota: Option<QuotaClient>,
    /// For the preparation of all groups of the request.
    deadline: Instant,
}

impl Administrator {
    pub(super) fn new(broker: &Broker, context: &RequestContext<'_>) -> Self {
        Self {
            client: context.client(),
            access: context.access.clone(),
            connection: context.connection.clone(),
            author: (!context.access.is_unlimited()).then(|| letter_author::encode(context.connection)),
            quota: broker.client_quotas.administrator(context.connection, context.client_id()),
            deadline: Instant::now() + 2 * client::TIMEOUT,
        }
    }

    /// Does nothing unless the changes concern dead letters. Adds their author to the changes. The controller checks the topic
    /// afterwards.
    pub(super) async fn prepare(
        &self,
        broker: &Broker,
        changes: &mut ResourceChanges,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        if self.check_and_create_topic(broker, changes, validate_only).await? {
            let operation = match &self.author {
                Some(author) => SettingOperation::Set(Some(author.clone())),
                None => SettingOperation::Delete,
            };
            let [of_topic, of_later_change] = DEAD_LETTER_AUTHORS.map(str::to_owned);
            if changes.changes.iter().any(|(name, _)| name == DEAD_LETTER_TOPIC) {
                changes.changes.extend([(of_topic, operation), (of_later_change, SettingOperation::Delete)]);
            } else {
                // This client has not chosen the topic, and may not even know it.
                changes.changes.push((of_later_change, operation));
            }
        }
        Ok(())
    }

    /// Returns whether the changes concern a dead letter topic.
    async fn check_and_create_topic(
        &self,
        broker: &Broker,
        changes: &ResourceChanges,
        validate_only: bool,
    ) -> Result<bool, ApiError> {
        let SettingsResource::Group(group) = &changes.resource else { return Ok(false) };
        if let Some((name, _)) = changes.changes.iter().find(|(name, _)| DEAD_LETTER_AUTHORS.contains(&name.as_str())) {
            return Err((ErrorCode::InvalidConfig, format!("only brokers can change {name}")));
        }
        let Some(topic) = affected_topic(broker, group, changes) else { return Ok(false) };
        let timed_out = || (ErrorCode::RequestTimedOut, "the dead letter topic was not checked in time".to_owned());
        if Instant::now() >= self.deadline {
            return Err(timed_out());
        }
        let prepared = timeout_at(self.deadline, async {
            self.authorize(broker, group, &topic).await?;
            if creates_dead_letter_topic(&broker.image(), &broker.settings.configured, &topic) {
                self.create(broker, changes, &topic, validate_only).await?;
            }
            Ok(true)
        });
        prepared.await.map_err(|_| timed_out())?
    }

    async fn authorize(&self, broker: &Broker, group: &str, topic: &str) -> Result<(), ApiError> {
        let refuse = |code, needed: &str| Err((code, format!("the settings of dead letters need {needed}")));
        if self.access.is_unlimited() {
            return Ok(());
        } else if !self.access.group(Operation::Read, group) {
            return refuse(ErrorCode::GroupAuthorizationFailed, "Read on the group");
        } else if !self.access.topic(Operation::Write, topic) {
            return refuse(ErrorCode::TopicAuthorizationFailed, "Write on the dead letter topic");
        }
        let Ok(sources) = client::group_topics(&broker.queues, group).await else {
            return refuse(ErrorCode::CoordinatorNotAvailable, "the coordinator of the group; try again");
        };
        let image = broker.image();
        let may_read =
            |id: TopicId| image.topic_by_id(id).is_none_or(|topic| self.access.topic(Operation::Read, &topic.name));
        if sources.into_iter().all(may_read) {
            Ok(())
        } else {
            refuse(ErrorCode::TopicAuthorizationFailed, "Read on all topics of the group")
        }
    }

    /// With the brokers' default numbers of partitions and replicas, and only if all changes of the group are valid.
    async fn create(
        &self,
        broker: &Broker,
        changes: &ResourceChanges,
        name: &str,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let refuse = |code, reason: &str| Err((code, format!("cannot create dead letter topic {name}: {reason}")));
        if !self.access.is_visible(Operation::Create, ResourceType::Cluster, CLUSTER_NAME)
            && !self.access.topic(Operation::Create, name)
        {
            return refuse(ErrorCode::TopicAuthorizationFailed, "the client needs Create on it");
        }
        let validation = AlterSettings { resources: vec![changes.clone()], validate_only: true };
        for (resource, outcome) in execute(broker, self.client.clone(), validation).await? {
            outcome.map_err(|error| (alter_settings_code(&resource, &error), error.to_string()))?;
        }
        let partitions = broker.settings.number("num.partitions") as usize;
        if self.quota.as_ref().is_some_and(|quota| !broker.client_quotas.admit_mutation(quota, partitions, false)) {
            return refuse(ErrorCode::ThrottlingQuotaExceeded, QUOTA_EXCEEDED);
        }
        let topic = NewTopic {
            name: name.to_owned(),
            id: broker.topic_creator.new_topic_id(),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            settings: vec![
                (ACCEPTS_DEAD_LETTERS.to_owned(), Some("true".to_owned())),
                ("cleanup.policy".to_owned(), Some("delete".to_owned())),
            ],
        };
        let command = broker.topic_creator.command(vec![topic], validate_only);
        let create = broker.cluster.execute_creation(Some(self.client.clone()), command, i32::MAX);
        let created = if validate_only {
            create.await
        } else {
            broker.topic_creator.audited(&self.connection, name, create).await?
        };
        match created.as_deref() {
            Err(error) => refuse(controller_code(error), &error.to_string()),
            Ok([(_, Err(error))]) if !matches!(error, CreateTopicError::AlreadyExists { .. }) => {
                refuse(ErrorCode::InvalidConfig, &error.to_string())
            }
            Ok(_) => Ok(()),
        }
    }
}

/// The group's dead letter topic after the changes, if they name a setting of dead letters.
fn affected_topic(broker: &Broker, group: &str, changes: &ResourceChanges) -> Option<String> {
    changes.changes.iter().find(|(name, _)| name.starts_with("errors.deadletterqueue."))?;
    let topic = match changes.changes.iter().find(|(name, _)| name == DEAD_LETTER_TOPIC) {
        Some((_, SettingOperation::Set(Some(topic)))) => topic.trim().to_owned(),
        None if !changes.replace_all => broker.image().group_settings(group)?.get(DEAD_LETTER_TOPIC)?.clone(),
        _ => return None,
    };
    (!topic.is_empty()).then_some(topic)
}
