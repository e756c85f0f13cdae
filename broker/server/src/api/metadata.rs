// SPDX-License-Identifier: Apache-2.0
//! Metadata (3): brokers, topics and leaders. Creates requested topics (docs/protocol/client-contract.md, "Metadata and
//! topics").
use std::collections::HashSet;
use std::sync::Arc;

use odradek_metadata::{BrokerImage, Image, TopicImage};
use odradek_model::{TopicId, TopicName};
use odradek_net::ConnectionContext;
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use uuid::Uuid;

use crate::authorization::{Access, Authorize};
use crate::broker::Broker;
use crate::cluster::TopicSelection;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_threads::{FEW_PARTITIONS, has_long_lists};
use crate::topic_creation::{AutoCreation, auto_create_topic};

/// The authorized operations of a topic need eight decisions by ACLs. For more topics than this, they exceed the 500 names that a
/// thread which serves sockets may handle at once.
const FEW_TOPICS_WITH_OPERATIONS: usize = 60;

/// The handler checks each topic: what is missing in the request may be created, or be all topics.
impl Authorize for MetadataRequest {}

/// The task and the timer of a waiting request.
const WAITING_REQUEST_BYTES: usize = 4 << 10;

/// A request, with everything that its response needs.
struct Query {
    broker: Arc<Broker>,
    request: MetadataRequest,
    request_bytes: usize,
    version: i16,
    access: Access,
    connection: ConnectionContext,
    /// Set after the wait for new topics. A topic that is still missing then is not created a second time.
    has_waited: bool,
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: MetadataRequest,
) -> HandlerOutcome<MetadataResponse> {
    start(Query {
        broker: Arc::clone(broker),
        request,
        request_bytes: context.request_bytes,
        version: context.version,
        access: context.access.clone(),
        connection: context.connection.clone(),
        has_waited: false,
    })
}

/// Responds once the leaders of the requested topics are known to serve requests.
fn start(query: Query) -> HandlerOutcome<MetadataResponse> {
    let Query { broker, request, version, access, connection, .. } = &query;
    let topics = selected_topics(request, *version);
    let image = broker.image();
    let has_many_decisions = request.include_topic_authorized_operations
        && !access.is_unlimited()
        && request.topics.as_ref().map_or_else(|| image.topic_count(), Vec::len) > FEW_TOPICS_WITH_OPERATIONS;
    let is_large = has_many_decisions || topics.partitions(&image) > FEW_PARTITIONS;
    let has_leaders = broker.cluster.remote_leaders(&image, &topics).is_empty();
    let (broker, stopping) = (Arc::clone(broker), connection.stopping.clone());
    let describe =
        move |image: Arc<Image>| HandlerOutcome::expensive_if(is_large, move || respond_or_wait(query, &image));
    if has_leaders {
        return describe(image);
    }
    // Clients often send this request because they have lost the connection to a leader, or for a new topic.
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        let image = tokio::select! {
            biased;
            () = stopping.cancelled() => broker.image(),
            image = broker.cluster.await_leaders(&topics) => image,
        };
        describe(image)
    }))
}

/// If the request creates topics, waits for them and starts again, so that the whole response is current. Some clients, such as
/// KafkaJS, treat `UNKNOWN_TOPIC_OR_PARTITION` as a permanent error.
fn respond_or_wait(query: Query, image: &Image) -> HandlerOutcome<MetadataResponse> {
    let (response, creations) = respond(&query, image);
    if creations.is_empty() {
        return HandlerOutcome::ready(response);
    }
    let names = query.request.topics.as_ref().map_or(0, Vec::len);
    let list_bytes = names * (size_of::<MetadataRequestTopic>() + size_of::<AutoCreation>());
    let bytes = WAITING_REQUEST_BYTES + query.request_bytes + list_bytes;
    let Some(permit) = query.broker.topic_creator.permit_wait(&query.connection, bytes) else {
        return HandlerOutcome::ready(response);
    };
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        let all_finished = async {
            for creation in &creations {
                creation.wait().await;
            }
        };
        query.connection.stopping.run_until_cancelled(all_finished).await;
        HandlerOutcome::expensive_if(has_long_lists(list_bytes), move || {
            // The request keeps its memory while it waits for a thread too.
            let _permit = permit;
            start(Query { has_waited: true, ..query })
        })
    }))
}

fn selected_topics(request: &MetadataRequest, version: i16) -> TopicSelection {
    match &request.topics {
        Some(topics) if version > 0 || !topics.is_empty() => {
            let names = topics.iter().filter_map(|topic| topic.name.as_deref().map(Into::into)).collect();
            let ids = topics.iter().filter(|topic| !topic.topic_id.is_nil()).map(|topic| TopicId(topic.topic_id));
            TopicSelection::Topics { names, ids: ids.collect() }
        }
        _ => TopicSelection::All,
    }
}

/// Also returns the running creations of the requested topics.
fn respond(query: &Query, image: &Image) -> (MetadataResponse, Vec<AutoCreation>) {
    let &Query { ref broker, ref request, version, ref access, ref connection, has_waited, .. } = query;
    let (listener, mut creations) = (&*connection.listener, Vec::new());
    let mut response = MetadataResponse {
        cluster_id: Some(broker.cluster.id.as_str().into()),
        // As in Kafka, any live broker is named here, since each one forwards requests to the controller.
        controller_id: broker.id.0,
        ..MetadataResponse::default()
    };
    for member in broker.cluster.listed_brokers(image) {
        let Some((host, port)) = broker.endpoint(member, listener) else {
            continue;
        };
        response.brokers.push(MetadataResponseBroker {
            node_id: member.id.0,
            host: host.into(),
            port: i32::from(port),
            rack: member.rack.as_deref().map(Into::into),
        });
    }
    // A missing list stands for all topics. In version 0 an empty one does too.
    let requested = request.topics.as_ref().filter(|topics| version > 0 || !topics.is_empty());
    let view = View { broker, image, version, listener, access, creator: (!has_waited).then_some(connection) };
    match requested {
        None => {
            let visible = image.topics().filter(|topic| access.is_topic_visible(&topic.name, Uuid::nil()));
            response.topics = visible.map(|topic| view.topic(topic)).collect();
        }
        // Versions 10 and 11 have topic ids in the schema but do not support them.
        Some(topics) if version < 12 && topics.iter().any(|topic| topic.name.is_none() || !topic.topic_id.is_nil()) => {
            response.topics = topics.iter().map(invalid).collect();
        }
        // As in Kafka, names are ignored if there is a topic id.
        Some(topics) if topics.iter().any(|topic| !topic.topic_id.is_nil()) => {
            let mut seen = HashSet::new();
            let ids = topics.iter().map(|topic| topic.topic_id).filter(|id| !id.is_nil() && seen.insert(*id));
            response.topics = ids.map(|id| view.by_id(TopicId(id))).collect();
        }
        Some(topics) => {
            let may_create = broker.settings.auto_create_topics() && (version < 4 || request.allow_auto_topic_creation);
            let mut seen = HashSet::new();
            for topic in topics.iter().filter(|topic| seen.insert(topic.name.as_deref())) {
                response.topics.push(match &topic.name {
                    Some(name) => view.by_name(name, may_create, &mut creations),
                    None => invalid(topic),
                });
            }
        }
    }
    if version == 0 {
        remove_unlisted_replicas(&mut response);
    }
    if version < 12 {
        // The name is nullable from version 12 on.
        for topic in &mut response.topics {
            topic.name.get_or_insert_with(|| "".into());
        }
    }
    if version >= 8 && request.include_topic_authorized_operations {
        for topic in response.topics.iter_mut().filter(|topic| topic.name.is_some()) {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.topic_authorized_operations = access.operations(ResourceType::Topic, name);
        }
    }
    if (8..=10).contains(&version) && request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cluster_operations(access);
    }
    (response, creations)
}

/// Clients of version 0 expect to find each replica among the brokers of the response (`KRaftMetadataCache`).
fn remove_unlisted_replicas(response: &mut MetadataResponse) {
    let listed: HashSet<i32> = response.brokers.iter().map(|broker| broker.node_id).collect();
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let replicas = partition.replica_nodes.len();
        partition.replica_nodes.retain(|id| listed.contains(id));
        partition.isr_nodes.retain(|id| listed.contains(id));
        if partition.error_code == 0 && partition.replica_nodes.len() < replicas {
            partition.error_code = ErrorCode::ReplicaNotAvailable.code();
        }
    }
}

/// The operations on the cluster that the client is allowed; none if it may not describe the cluster.
pub(super) fn cluster_operations(access: &Access) -> i32 {
    if access.cluster(Operation::Describe) { access.operations(ResourceType::Cluster, CLUSTER_NAME) } else { 0 }
}

fn invalid(topic: &MetadataRequestTopic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest.code(),
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    }
}

struct View<'a> {
    broker: &'a Arc<Broker>,
    image: &'a Image,
    version: i16,
    listener: &'a str,
    access: &'a Access,
    /// The client, for the topics that it creates automatically. `None` if the request has already created them.
    creator: Option<&'a ConnectionContext>,
}

impl View<'_> {
    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let is_creating = self.broker.replica_manager.is_creating(topic.id);
        let created = is_creating.then(|| self.broker.replicas.topic_by_id(topic.id)).flatten();
        let partitions = topic.partitions.iter().enumerate().map(|(index, partition)| {
            // This broker would reject requests until it has created the log.
            let lacks_log = created.as_ref().is_some_and(|created| created.partition(index as i32).is_none());
            let serving = partition.leader.filter(|id| !(lacks_log && *id == self.broker.id));
            let alive = serving.and_then(|id| self.image.broker(id)).filter(|leader| !leader.fenced);
            let reachable = |leader: &&BrokerImage| self.broker.endpoint(leader, self.listener).is_some();
            let leader = alive.map(|leader| &**leader).filter(reachable);
            let code = match (alive, leader) {
                (_, Some(_)) => ErrorCode::None,
                (Some(_), None) if self.version >= 6 => ErrorCode::ListenerNotFound,
                _ => ErrorCode::LeaderNotAvailable,
            };
            let offline = |id: &&odradek_model::BrokerId| self.image.broker(**id).is_none_or(|b| b.fenced);
            MetadataResponsePartition {
                error_code: code.code(),
                partition_index: index as i32,
                leader_id: leader.map_or(-1, |leader| leader.id.0),
                leader_epoch: partition.leader_epoch,
                replica_nodes: partition.replicas.iter().map(|id| id.0).collect(),
                isr_nodes: partition.isr.iter().map(|id| id.0).collect(),
                offline_replicas: partition.replicas.iter().filter(offline).map(|id| id.0).collect(),
            }
        });
        MetadataResponseTopic {
            name: Some((*topic.name).into()),
            topic_id: topic.id.0,
            is_internal: topic.name.belongs_to_brokers(),
            partitions: partitions.collect(),
            ..MetadataResponseTopic::default()
        }
    }

    fn by_id(&self, id: TopicId) -> MetadataResponseTopic {
        match self.image.topic_by_id(id) {
            Some(topic) if self.access.topic(Operation::Describe, &topic.name) => self.topic(topic),
            found => MetadataResponseTopic {
                error_code: match found {
                    Some(_) => ErrorCode::TopicAuthorizationFailed.code(),
                    None => ErrorCode::UnknownTopicId.code(),
                },
                name: None,
                topic_id: id.0,
                ..MetadataResponseTopic::default()
            },
        }
    }

    fn by_name(&self, name: &str, may_create: bool, creations: &mut Vec<AutoCreation>) -> MetadataResponseTopic {
        let unknown = MetadataResponseTopic { name: Some(name.into()), ..MetadataResponseTopic::default() };
        let refused = ErrorCode::TopicAuthorizationFailed.code();
        // Whether the topic exists is not revealed.
        if !self.access.topic(Operation::Describe, name) {
            return MetadataResponseTopic { error_code: refused, ..unknown };
        }
        if let Some(topic) = self.image.topic(name) {
            return self.topic(topic);
        }
        let Ok(valid) = TopicName::new(name) else {
            return MetadataResponseTopic { error_code: ErrorCode::InvalidTopicException.code(), ..unknown };
        };
        let is_internal = valid.belongs_to_brokers();
        if may_create
            && !self.access.is_visible(Operation::Create, ResourceType::Cluster, CLUSTER_NAME)
            && !self.access.topic(Operation::Create, name)
        {
            return MetadataResponseTopic { error_code: refused, is_internal, ..unknown };
        }
        // Internal topics are created by their coordinators, with special settings. As in Kafka, a collision with
        // another topic's name is only logged.
        if may_create
            && !is_internal
            && let Some(creator) = self.creator
        {
            creations.extend(auto_create_topic(&self.broker.topic_creator, creator, name));
        }
        MetadataResponseTopic { error_code: ErrorCode::UnknownTopicOrPartition.code(), is_internal, ..unknown }
    }
}
