// SPDX-License-Identifier: Apache-2.0
//! Administration of topics, their replicas and their settings. The brokers' error messages are passed on unchanged.

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, ConfigResourceType, ConfigSource, CreatableTopicResult,
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
    DeleteTopicState, DeleteTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeConfigsResourceResult, DescribeConfigsResponse, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest, MetadataResponse, MetadataResponseTopic, OngoingTopicReassignment,
    ReassignablePartition, ReassignableTopic,
};
use odradek_wire::{ErrorCode, Text, requests};

use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};
use crate::retry::Retry;

/// `timeout.ms` of requests that change topics. Shorter than the limit of the request, so that the broker responds
/// first.
const CHANGE_TIMEOUT_MS: i32 = 20_000;

/// A topic to create.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// Name of the topic.
    pub name: TopicName,
    /// Number of partitions; `None` for the brokers' default.
    pub partitions: Option<i32>,
    /// Replication factor; `None` for the brokers' default.
    pub replicas: Option<i16>,
    /// Topic settings.
    pub settings: Vec<(String, String)>,
}

fn is_denied(code: i16) -> bool {
    code == ErrorCode::TopicAuthorizationFailed.code()
}

fn settings_request(resource_type: ConfigResourceType, name: &str, version: i16) -> DescribeConfigsRequest {
    let (resource_type, resource_name) = (resource_type.into(), name.into());
    let resources = vec![DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }];
    DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: version >= 3 }
}

fn settings_of(
    response: DescribeConfigsResponse,
    subject: &Subject,
) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
    let mut settings = Vec::new();
    for result in response.results {
        check(|| subject.clone(), result.error_code, result.error_message.as_deref())?;
        settings.extend(result.configs);
    }
    Ok(settings)
}

impl Client {
    /// Describes topics, ordered by name; `None` describes all.
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if a named topic does not exist or may not be described.
    pub async fn topics(&mut self, names: Option<&[TopicName]>) -> Result<Vec<MetadataResponseTopic>, Error> {
        let mut topics = self.metadata(names).await?.topics;
        for topic in &mut topics {
            if let Some(name) = topic.name.as_deref().and_then(|name| TopicName::new(name).ok()) {
                check(|| Subject::Topic(name), topic.error_code, None)?;
            }
            topic.partitions.sort_by_key(|partition| partition.partition_index);
        }
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// Settings of a topic, with their sources and descriptions.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the topic does not exist, or the account may not read its settings.
    pub async fn topic_settings(&mut self, topic: &TopicName) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
        let response = self.call(|version| settings_request(ConfigResourceType::Topic, topic, version)).await?;
        settings_of(response, &Subject::Topic(topic.clone()))
    }

    /// Settings of a running broker, with their sources and descriptions. Only the broker itself knows them.
    ///
    /// # Errors
    /// Fails if the broker is not running or cannot be reached, or if the account may not read its settings.
    pub async fn broker_settings(&mut self, broker: i32) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
        self.describe_on_broker(ConfigResourceType::Broker, broker).await
    }

    /// The loggers of a running broker, with their levels as values (KIP-412).
    ///
    /// # Errors
    /// Fails if the broker is not running or cannot be reached, or if the account may not read its settings.
    pub async fn broker_loggers(&mut self, broker: i32) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
        self.describe_on_broker(ConfigResourceType::BrokerLogger, broker).await
    }

    /// Changes the levels of a running broker's loggers, or only checks whether that is possible. `None` removes a level.
    ///
    /// # Errors
    /// Fails if the broker is not running, cannot be reached or rejects the request, for example because a logger does
    /// not exist.
    pub async fn change_log_levels(
        &mut self,
        broker: i32,
        changes: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), Error> {
        self.check_running(broker).await?;
        let borrowed = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let mut request = requests::alter_settings(ConfigResourceType::BrokerLogger, &broker.to_string(), borrowed);
        request.validate_only = validate_only;
        let response = self.call_broker(broker, REQUEST_TIMEOUT, |_| request.clone()).await?;
        for result in response.responses {
            check(|| Subject::Broker(broker), result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }

    async fn check_running(&mut self, broker: i32) -> Result<(), Error> {
        self.metadata(Some(&[])).await?;
        if !self.brokers().any(|running| running == broker) {
            return Err(Error::refused(Subject::Broker(broker), ErrorCode::BrokerNotAvailable));
        }
        Ok(())
    }

    async fn describe_on_broker(
        &mut self,
        resource_type: ConfigResourceType,
        broker: i32,
    ) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
        self.check_running(broker).await?;
        let request = |version| settings_request(resource_type, &broker.to_string(), version);
        settings_of(self.call_broker(broker, REQUEST_TIMEOUT, request).await?, &Subject::Broker(broker))
    }

    /// Settings of a group, which need not exist, with their sources and descriptions.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the account may not read the
    /// group's settings.
    pub async fn group_settings(&mut self, group: &str) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
        let response = self.call(|version| settings_request(ConfigResourceType::Group, group, version)).await?;
        settings_of(response, &Subject::Group(group.into()))
    }

    /// The groups that have settings of their own. Kafka lists them from 4.1 on (KIP-1142).
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if the broker does not support or rejects `ListConfigResources`.
    pub async fn groups_with_settings(&mut self) -> Result<Vec<String>, Error> {
        self.resource_names(ConfigResourceType::Group.into()).await
    }

    /// The names of the subscriptions to client metrics (KIP-714).
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if the broker does not support or rejects `ListConfigResources`.
    pub async fn metrics_subscriptions(&mut self) -> Result<Vec<String>, Error> {
        self.resource_names(ConfigResourceType::ClientMetrics.into()).await
    }

    async fn resource_names(&mut self, kind: i8) -> Result<Vec<String>, Error> {
        let request =
            |version| ListConfigResourcesRequest { resource_types: if version > 0 { vec![kind] } else { Vec::new() } };
        let response = self.call(request).await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        let found = response.config_resources.into_iter().filter(|resource| resource.resource_type == kind);
        Ok(found.map(|resource| resource.resource_name.into()).collect())
    }

    /// Creates a topic, or only checks whether that is possible.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic already exists or a
    /// setting is invalid.
    pub async fn create_topic(&mut self, topic: &NewTopic, validate_only: bool) -> Result<CreatableTopicResult, Error> {
        let settings = topic.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let request =
            requests::create_topic(&topic.name, topic.partitions, topic.replicas, settings, CHANGE_TIMEOUT_MS);
        let response = self
            .call_controller(
                |_| CreateTopicsRequest { validate_only, ..request.clone() },
                |all| Some(all.topics.first()?.error_code),
            )
            .await?;
        let created = response.topics.into_iter().next().unwrap_or_default();
        check(|| Subject::Topic(topic.name.clone()), created.error_code, created.error_message.as_deref())?;
        if !validate_only {
            self.await_partitions(&topic.name, created.num_partitions.max(1)).await;
        }
        Ok(created)
    }

    /// Waits until each broker knows the leaders of `count` partitions, so that the next command can use them with any
    /// broker. Gives up after a few seconds, without an error.
    pub async fn await_partitions(&mut self, topic: &TopicName, count: i32) {
        let has_leaders = |response: &MetadataResponse| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let led = partitions.filter(|partition| partition.leader_id >= 0).count();
            let is_hidden = response.topics.iter().any(|found| is_denied(found.error_code));
            is_hidden || i32::try_from(led).is_ok_and(|led| led >= count)
        };
        self.await_change(requests::describe_topic(topic), has_leaders).await;
    }

    /// Increases the number of partitions of a topic, or only checks whether that is possible.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic does not exist or
    /// already has more partitions.
    pub async fn add_partitions(&mut self, topic: &TopicName, count: i32, validate_only: bool) -> Result<(), Error> {
        let response = self
            .call_controller(
                |_| CreatePartitionsRequest {
                    validate_only,
                    ..requests::create_partitions(topic, count, CHANGE_TIMEOUT_MS)
                },
                |all| Some(all.results.first()?.error_code),
            )
            .await?;
        for result in response.results {
            check(|| Subject::Topic(topic.clone()), result.error_code, result.error_message.as_deref())?;
        }
        if !validate_only {
            self.await_partitions(topic, count).await;
        }
        Ok(())
    }

    /// Changes settings of a topic, or only checks whether that is possible. `None` removes a setting, so that the
    /// brokers' default applies.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic does not exist or a
    /// setting is invalid.
    pub async fn change_topic_settings(
        &mut self,
        topic: &TopicName,
        changes: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), Error> {
        let borrowed = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let request = requests::alter_settings(ConfigResourceType::Topic, topic, borrowed);
        let response = self
            .call_controller(
                |_| IncrementalAlterConfigsRequest { validate_only, ..request.clone() },
                |all| Some(all.responses.first()?.error_code),
            )
            .await?;
        for result in response.responses {
            check(|| Subject::Topic(topic.clone()), result.error_code, result.error_message.as_deref())?;
        }
        if !validate_only {
            let request = requests::describe_topic_settings(topic);
            self.await_change(request, |response| has_settings(response, ConfigSource::Topic, changes)).await;
        }
        Ok(())
    }

    /// As [`Self::change_topic_settings`], for a group, which need not exist.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because a setting is unknown or its
    /// value is invalid.
    pub async fn change_group_settings(
        &mut self,
        group: &str,
        changes: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), Error> {
        let borrowed = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let request = requests::alter_settings(ConfigResourceType::Group, group, borrowed);
        let response = self
            .call_controller(
                |_| IncrementalAlterConfigsRequest { validate_only, ..request.clone() },
                |all| Some(all.responses.first()?.error_code),
            )
            .await?;
        for result in response.responses {
            check(|| Subject::Group(group.into()), result.error_code, result.error_message.as_deref())?;
        }
        if !validate_only {
            let request = settings_request(ConfigResourceType::Group, group, 0);
            self.await_change(request, |response| has_settings(response, ConfigSource::Group, changes)).await;
        }
        Ok(())
    }

    /// Sets a dynamic setting for all brokers. Returns once the controller has stored it.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the account may not change the
    /// cluster's settings.
    pub async fn set_cluster_setting(&mut self, name: &str, value: &str) -> Result<(), Error> {
        self.change_cluster_setting(name, Some(value)).await
    }

    /// Removes a dynamic setting for all brokers. Returns once the controller has stored that.
    ///
    /// # Errors
    /// Fails as [`Self::set_cluster_setting`] does.
    pub async fn unset_cluster_setting(&mut self, name: &str) -> Result<(), Error> {
        self.change_cluster_setting(name, None).await
    }

    async fn change_cluster_setting(&mut self, name: &str, value: Option<&str>) -> Result<(), Error> {
        let request = requests::alter_settings(ConfigResourceType::Broker, "", [(name, value)]);
        let response = self.call_controller(|_| request.clone(), |all| Some(all.responses.first()?.error_code)).await?;
        for result in response.responses {
            check(|| Subject::Cluster, result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }

    /// The running reassignments of all topics.
    ///
    /// # Errors
    /// Fails if the controller cannot be reached, or if the account may not describe the cluster.
    pub async fn reassignments(&mut self) -> Result<Vec<OngoingTopicReassignment>, Error> {
        let response =
            self.call_controller(|_| ListPartitionReassignmentsRequest::default(), |all| Some(all.error_code)).await?;
        check(|| Subject::Cluster, response.error_code, response.error_message.as_deref())?;
        Ok(response.topics)
    }

    /// Moves the replicas of a partition to these brokers in the background. `None` cancels a move.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because a replica names an unknown
    /// broker or there is no move to cancel.
    pub async fn reassign(&mut self, partition: &TopicPartition, replicas: Option<&[i32]>) -> Result<(), Error> {
        let replicas = replicas.map(<[i32]>::to_vec);
        let partitions = vec![ReassignablePartition {
            partition_index: partition.partition,
            replicas,
            expected_replicas: Vec::new(),
        }];
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: CHANGE_TIMEOUT_MS,
            topics: vec![ReassignableTopic { name: partition.topic.as_str().into(), partitions }],
            ..AlterPartitionReassignmentsRequest::default()
        };
        let response = self.call_controller(|_| request.clone(), |all| Some(all.error_code)).await?;
        check(|| Subject::Cluster, response.error_code, response.error_message.as_deref())?;
        for result in response.responses.iter().flat_map(|topic| &topic.partitions) {
            check(|| Subject::Partition(partition.clone()), result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }

    /// Deletes the records before an offset in each of these partitions (KIP-107).
    ///
    /// # Errors
    /// Fails if a partition does not exist, or if its leader is unavailable or rejects the deletion. After an error,
    /// other partitions may have lost their records; the call can be repeated.
    pub async fn delete_records(&mut self, topic: &TopicName, offsets: &BTreeMap<i32, Offset>) -> Result<(), Error> {
        let has_moved = |error: &Error| error.is_failover() || error.code() == Some(ErrorCode::NotLeaderOrFollower);
        let mut retry = Retry::within(REQUEST_TIMEOUT);
        loop {
            match self.try_delete_records(topic, offsets).await {
                Err(error) if has_moved(&error) && retry.pause().await => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_delete_records(&mut self, topic: &TopicName, offsets: &BTreeMap<i32, Offset>) -> Result<(), Error> {
        let leaders = self.leaders_of(std::slice::from_ref(topic), |one| offsets.contains_key(&one.partition)).await?;
        let name = |partition| TopicPartition { topic: topic.clone(), partition };
        let mut by_leader: BTreeMap<i32, Vec<DeleteRecordsPartition>> = BTreeMap::new();
        for (&partition_index, &offset) in offsets {
            let unknown =
                || Error::refused(Subject::Partition(name(partition_index)), ErrorCode::UnknownTopicOrPartition);
            let leader = *leaders.get(&name(partition_index)).ok_or_else(unknown)?;
            by_leader.entry(leader).or_default().push(DeleteRecordsPartition { partition_index, offset });
        }
        let requests = by_leader.into_iter().map(|(leader, partitions)| {
            let topics = vec![DeleteRecordsTopic { name: topic.as_str().into(), partitions }];
            (leader, DeleteRecordsRequest { topics, timeout_ms: CHANGE_TIMEOUT_MS })
        });
        for response in self.call_brokers(requests.collect()).await.into_values() {
            for result in response?.topics.iter().flat_map(|topic| &topic.partitions) {
                check(|| Subject::Partition(name(result.partition_index)), result.error_code, None)?;
            }
        }
        Ok(())
    }

    /// Deletes a topic with its records.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the topic does not exist, or the account may not delete it.
    pub async fn delete_topic(&mut self, topic: &TopicName) -> Result<(), Error> {
        let name = || Text::from(topic.as_str());
        let response = self
            .call_controller(
                |version| {
                    let timeout_ms = CHANGE_TIMEOUT_MS;
                    if version < 6 {
                        return DeleteTopicsRequest { topic_names: vec![name()], topics: vec![], timeout_ms };
                    }
                    let state = DeleteTopicState { name: Some(name()), ..DeleteTopicState::default() };
                    DeleteTopicsRequest { topics: vec![state], topic_names: vec![], timeout_ms }
                },
                |all| Some(all.responses.first()?.error_code),
            )
            .await?;
        for result in response.responses {
            check(|| Subject::Topic(topic.clone()), result.error_code, result.error_message.as_deref())?;
        }
        let is_gone = |response: &MetadataResponse| response.topics.iter().all(|found| found.error_code != 0);
        self.await_change(requests::describe_topic(topic), is_gone).await;
        Ok(())
    }
}

/// Whether a broker has these changes of settings. Settings that it does not report count as changed.
fn has_settings(
    response: &DescribeConfigsResponse,
    source: ConfigSource,
    changes: &[(String, Option<String>)],
) -> bool {
    let own = i8::from(source);
    response.results.iter().flat_map(|result| &result.configs).all(|setting| {
        let Some((_, wanted)) = changes.iter().find(|(name, _)| setting.name == *name) else { return true };
        let Some(wanted) = wanted.as_deref() else { return setting.config_source != own };
        setting.config_source == own && setting.value.as_deref().is_none_or(|value| is_same_value(value, wanted))
    })
}

/// Brokers report values in a normal form: `0.5` for `0.50`, `a,b` for `a, b`, `true` for `TRUE`.
fn is_same_value(reported: &str, wanted: &str) -> bool {
    let normal = |text: &str| {
        let text = text.replace(' ', "").to_lowercase();
        text.parse::<f64>().map_or(text, |number| number.to_string())
    };
    normal(reported) == normal(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_compared_in_their_normal_form() {
        assert!(is_same_value("0.5", "0.50") && is_same_value("a,b", "a, b") && is_same_value("true", "TRUE"));
        assert!(!is_same_value("3600000", "3600001") && !is_same_value("compact", "delete"));
    }
}
