// SPDX-License-Identifier: Apache-2.0
//! Talks to brokers with Kafka's protocol, through their private listeners.
//!
//! Concurrent calls never share a connection, so a slow request does not delay others. After an attempt to connect has
//! failed, further calls to that Cluster fail immediately for a short time. Otherwise the Topics of an unavailable Cluster
//! would wait for one timeout after another.
//!
//! The failure of a request is never passed on to other calls, since its content may be the cause, and a tenant chooses
//! that content.

mod connect;
mod first_answer;
mod groups;
mod loads;
mod mirrors;
mod users;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use odradek_model::{MIRROR_SOURCE_SETTING, OPERATOR_RESOURCE, TopicId};
pub use odradek_wire::client::ClientStream;
use odradek_wire::client::Connection;
pub use odradek_wire::client::TlsFiles;
pub use odradek_wire::client::tls::TlsClient;
use odradek_wire::messages::{
    ConfigResourceType, ConfigSource, DeleteTopicState, DeleteTopicsRequest, DescribeClusterRequest,
    DescribeConfigsRequest, ElectLeadersRequest, ElectionType, MetadataRequest, TopicPartitions,
};
use odradek_wire::{ErrorCode, Request, Text, requests};
use parking_lot::{Mutex, MutexGuard};

use self::connect::{LoadedCertificate, MAX_ALL_TOPICS_SIZE, MAX_RESPONSE_SIZE, NOT_FOUND, request_error};
use super::{BrokerFindings, ClusterKey, ClusterView, Kafka, KafkaError, KafkaFuture, NewTopic, StopCheck, TopicView};
use crate::placement::{Layout, Move, Reports, Space};
use crate::planted::{Planted, PlantedBug};

/// How long calls fail at once after a failed attempt to connect. Shorter than the minimum requeue interval.
const FAIL_FAST_TIME: Duration = Duration::from_millis(1500);
/// Maximum number of idle connections per Cluster: one for each worker that a single namespace can use for Topics, Groups
/// and Users. Only a Cluster that has needed them at once has this number.
const MAX_IDLE_CONNECTIONS: usize = 48;
/// `timeout.ms` of requests that change topics. A broker that creates a topic waits at most this long until the leaders
/// respond.
const TOPIC_TIMEOUT_MS: i32 = 1000;
/// `timeout.ms` of a deletion. The controller spends up to half of it on uploading the topic's last records, which stays well within
/// the ten seconds that the operator waits for a response.
const DELETION_TIMEOUT_MS: i32 = 8000;

/// How to reach a Cluster's brokers.
pub trait Addresses: Send + Sync {
    /// Address of the private listener of any ready broker.
    fn bootstrap(&self, cluster: &ClusterKey) -> String;
    /// Address of a broker's private listener.
    fn private(&self, cluster: &ClusterKey, broker: i32) -> String;
    /// Reads the operator's certificate for these brokers.
    ///
    /// # Errors
    /// Returns a message for the user if the certificate cannot be read or is unusable.
    fn certificate<'a>(&'a self, cluster: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>>;
    /// Whether the private listeners use TLS. If they do not, the certificate is never read.
    fn is_encrypted(&self) -> bool {
        true
    }
}

/// Connections to a Cluster.
#[derive(Default)]
pub(super) struct Connections {
    idle: Vec<Connection>,
    pub(super) certificate: Option<LoadedCertificate>,
    /// Time and error of the last failed attempt to connect, until a connection works again.
    failed: Option<(Instant, KafkaError)>,
}

/// Client for the brokers of all Clusters.
pub struct WireKafka {
    pub(super) addresses: Box<dyn Addresses>,
    /// One entry per Cluster, until `forget` removes it.
    connections: Mutex<HashMap<ClusterKey, Connections>>,
    /// Set only by tests.
    pub planted: Planted,
}

impl WireKafka {
    /// Creates a client.
    pub fn new(addresses: Box<dyn Addresses>) -> Self {
        Self { addresses, connections: Mutex::default(), planted: Planted::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, HashMap<ClusterKey, Connections>> {
        self.connections.lock()
    }

    /// Sends a request on an idle connection, or on a new one.
    pub(super) async fn call<R: Request>(&self, cluster: &ClusterKey, request: R) -> Result<R::Response, KafkaError> {
        let idle = {
            let mut connections = self.lock();
            let connections = connections.entry(cluster.clone()).or_default();
            if let Some((when, error)) = &mut connections.failed {
                if when.elapsed() < FAIL_FAST_TIME {
                    return Err(error.clone());
                }
                // Only this call tries again.
                *when = Instant::now();
            }
            std::iter::from_fn(|| connections.idle.pop()).find_map(|mut idle| idle.is_open().then_some(idle))
        };
        match idle {
            Some(connection) => self.call_on(connection, cluster, request).await,
            None => self.call_on_new_connection(cluster, request).await,
        }
    }

    /// Sends a request on a new connection.
    async fn call_on_new_connection<R: Request>(
        &self,
        cluster: &ClusterKey,
        request: R,
    ) -> Result<R::Response, KafkaError> {
        let connection = self.connect(cluster).await?;
        self.call_on(connection, cluster, request).await
    }

    /// Connects to any ready broker.
    pub(super) async fn connect(&self, cluster: &ClusterKey) -> Result<Connection, KafkaError> {
        self.connect_with_limit(cluster, MAX_RESPONSE_SIZE).await
    }

    /// Like [`Self::connect`], for a caller that reads the metadata of all topics.
    pub(super) async fn connect_for_all_topics(&self, cluster: &ClusterKey) -> Result<Connection, KafkaError> {
        self.connect_with_limit(cluster, MAX_ALL_TOPICS_SIZE).await
    }

    async fn connect_with_limit(&self, cluster: &ClusterKey, limit: usize) -> Result<Connection, KafkaError> {
        let connected = self.open_with_limit(cluster, &self.addresses.bootstrap(cluster), limit).await;
        self.remember(cluster, connected.as_ref().err());
        connected
    }

    /// Connects to one broker. Its failure says nothing about the others.
    pub(super) async fn connect_to(&self, cluster: &ClusterKey, broker: i32) -> Result<Connection, KafkaError> {
        self.open(cluster, &self.addresses.private(cluster, broker)).await
    }

    /// Sends a request, and keeps the connection for later calls if it is still usable.
    async fn call_on<R: Request>(
        &self,
        mut connection: Connection,
        cluster: &ClusterKey,
        request: R,
    ) -> Result<R::Response, KafkaError> {
        let result = self.call_once(&mut connection, cluster, request).await;
        if let Some(connections) = self.lock().get_mut(cluster) {
            if let Err(KafkaError::Unreachable { .. }) = result {
                // The next call has to connect, and so finds out whether the brokers or this request were at fault.
                connections.idle.clear();
            } else {
                connections.failed = None;
            }
            if connection.is_open() && connections.idle.len() < MAX_IDLE_CONNECTIONS {
                connections.idle.push(connection);
            }
        }
        if self.planted.has(PlantedBug::RequestErrorShared)
            && let Err(error) = &result
        {
            let error = connect::unreachable(&self.addresses.bootstrap(cluster), error);
            self.remember(cluster, Some(&error));
            return Err(error);
        }
        result
    }

    /// Sends a request on a connection from [`Self::connect`].
    pub(super) async fn call_once<R: Request>(
        &self,
        connection: &mut Connection,
        cluster: &ClusterKey,
        request: R,
    ) -> Result<R::Response, KafkaError> {
        connection.call(request).await.map_err(|error| request_error(&self.addresses.bootstrap(cluster), &error))
    }

    /// Lets the calls of the next moment fail with this error; `None` lets them proceed.
    fn remember(&self, cluster: &ClusterKey, error: Option<&KafkaError>) {
        // A deleted Cluster has no entry any more.
        if let Some(connections) = self.lock().get_mut(cluster) {
            connections.failed = error.map(|error| (Instant::now(), error.clone()));
        }
    }

    /// Changes settings of a topic, group or broker; `None` removes a setting.
    pub(super) async fn alter_configs(
        &self,
        cluster: &ClusterKey,
        resource_type: ConfigResourceType,
        resource: &str,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), KafkaError> {
        let changes = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let request = requests::alter_settings(resource_type, resource, changes);
        let result = only(self.call(cluster, request).await?.responses)?;
        check_error(result.error_code, result.error_message.as_deref())
    }

    /// Elects the preferred leaders of these partitions, or of all partitions (`None`).
    async fn elect(
        &self,
        cluster: &ClusterKey,
        topic_partitions: Option<Vec<TopicPartitions>>,
    ) -> Result<(), KafkaError> {
        let request = ElectLeadersRequest {
            election_type: ElectionType::Preferred.into(),
            topic_partitions,
            ..ElectLeadersRequest::default()
        };
        let response = self.call(cluster, request).await?;
        // Partitions whose preferred replica is not in sync keep their leader.
        check_error(response.error_code, None)
    }

    /// The settings of a topic or group that have this source, and whether it is a mirrored topic.
    async fn own_settings(
        &self,
        cluster: &ClusterKey,
        request: DescribeConfigsRequest,
        source: ConfigSource,
    ) -> Result<(BTreeMap<String, String>, bool), KafkaError> {
        let (mut settings, mut is_mirrored) = (BTreeMap::new(), false);
        for result in self.call(cluster, request).await?.results {
            check_error(result.error_code, result.error_message.as_deref())?;
            for setting in result.configs {
                let Some(value) = setting.value else { continue };
                if setting.name.as_str() == MIRROR_SOURCE_SETTING {
                    is_mirrored = !value.is_empty();
                } else if setting.config_source == i8::from(source) {
                    settings.insert(setting.name.as_str().to_owned(), value.as_str().to_owned());
                }
            }
        }
        Ok((settings, is_mirrored))
    }
}

pub(super) fn check_error(code: i16, message: Option<&str>) -> Result<(), KafkaError> {
    if code == ErrorCode::None as i16 {
        return Ok(());
    }
    let known = ErrorCode::from_code(code);
    Err(KafkaError::Refused {
        code: known.map_or_else(|| format!("error {code}"), |known| known.name().to_owned()),
        message: message.map(str::to_owned),
        retriable: known.is_some_and(ErrorCode::is_retriable),
    })
}

/// The only result of a request about one topic or group.
fn only<T>(results: Vec<T>) -> Result<T, KafkaError> {
    results.into_iter().next().ok_or_else(|| KafkaError::Refused {
        code: "an empty response".into(),
        message: None,
        retriable: true,
    })
}

impl Kafka for WireKafka {
    fn view<'a>(&'a self, cluster: &'a ClusterKey, ask: &'a [i32]) -> KafkaFuture<'a, ClusterView> {
        Box::pin(async move {
            self.ask(cluster, ask, "/cluster").await?.ok_or_else(|| KafkaError::Refused {
                code: NOT_FOUND.to_string(),
                message: Some("this version of the broker does not describe the cluster".into()),
                retriable: false,
            })
        })
    }

    fn may_stop<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        ask: &'a [i32],
        broker: i32,
    ) -> KafkaFuture<'a, Option<StopCheck>> {
        Box::pin(async move { self.ask(cluster, ask, &format!("/may-stop?broker={broker}")).await })
    }

    fn bootstrap<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<i32>> {
        Box::pin(async move {
            let request = DescribeClusterRequest { include_fenced_brokers: true, ..DescribeClusterRequest::default() };
            // An old connection would not prove that the Service works.
            let response = self.call_on_new_connection(cluster, request).await?;
            check_error(response.error_code, response.error_message.as_deref())?;
            Ok(response.brokers.iter().map(|broker| broker.broker_id).collect())
        })
    }

    fn elect_preferred_leaders<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, ()> {
        Box::pin(self.elect(cluster, None))
    }

    fn elect_leaders<'a>(&'a self, cluster: &'a ClusterKey, partitions: &'a [(Arc<str>, i32)]) -> KafkaFuture<'a, ()> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, index) in partitions {
            topics.entry(topic).or_default().push(*index);
        }
        let topics =
            topics.into_iter().map(|(name, partitions)| TopicPartitions { topic: Text::from(name), partitions });
        Box::pin(self.elect(cluster, Some(topics.collect())))
    }

    fn alter_operator_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        broker: i32,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            let changes = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
            let request = requests::alter_settings(ConfigResourceType::Broker, OPERATOR_RESOURCE, changes);
            // The bootstrap Service has no address until a broker is ready.
            let response = self.connect_to(cluster, broker).await?.call(request).await;
            let response = response.map_err(|error| request_error(&self.addresses.private(cluster, broker), &error))?;
            let result = only(response.responses)?;
            check_error(result.error_code, result.error_message.as_deref())
        })
    }

    fn topic<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<TopicView>> {
        Box::pin(async move {
            let metadata = self.call(cluster, requests::describe_topic(name)).await?;
            check_error(metadata.error_code, None)?;
            let Some(topic) = metadata.topics.into_iter().next() else { return Ok(None) };
            if topic.error_code == ErrorCode::UnknownTopicOrPartition as i16 {
                return Ok(None);
            }
            check_error(topic.error_code, None)?;
            let (config, is_mirrored) =
                self.own_settings(cluster, requests::describe_topic_settings(name), ConfigSource::Topic).await?;
            let mut counts = topic.partitions.iter().map(|partition| partition.replica_nodes.len());
            let first = counts.next().unwrap_or(0);
            let uneven = counts.filter(|count| *count != first).count();
            Ok(Some(TopicView {
                id: kafka_id(topic.topic_id),
                partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                replicas: i32::try_from(first).unwrap_or(i32::MAX),
                uneven_partitions: i32::try_from(uneven).unwrap_or(i32::MAX),
                config,
                is_mirrored,
            }))
        })
    }

    fn partition_counts<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, BTreeMap<String, i32>> {
        Box::pin(async move {
            let request =
                MetadataRequest { topics: None, allow_auto_topic_creation: false, ..MetadataRequest::default() };
            let mut connection = self.connect_for_all_topics(cluster).await?;
            let metadata = self.call_once(&mut connection, cluster, request).await?;
            check_error(metadata.error_code, None)?;
            let counts = metadata.topics.into_iter().filter_map(|topic| {
                Some((topic.name?.as_str().to_owned(), i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)))
            });
            Ok(counts.collect())
        })
    }

    fn create_topic<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a NewTopic) -> KafkaFuture<'a, TopicView> {
        Box::pin(async move {
            let replicas = topic.replicas.map(|count| i16::try_from(count).unwrap_or(i16::MAX));
            let settings = topic.config.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let request = requests::create_topic(&topic.name, topic.partitions, replicas, settings, TOPIC_TIMEOUT_MS);
            let created = only(self.call(cluster, request).await?.topics)?;
            check_error(created.error_code, created.error_message.as_deref())?;
            Ok(TopicView {
                id: kafka_id(created.topic_id),
                partitions: created.num_partitions,
                replicas: i32::from(created.replication_factor),
                uneven_partitions: 0,
                config: topic.config.clone(),
                is_mirrored: false,
            })
        })
    }

    fn add_partitions<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a str, partitions: i32) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            let request = requests::create_partitions(topic, partitions, TOPIC_TIMEOUT_MS);
            let result = only(self.call(cluster, request).await?.results)?;
            check_error(result.error_code, result.error_message.as_deref())
        })
    }

    fn alter_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        topic: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(self.alter_configs(cluster, ConfigResourceType::Topic, topic, changes))
    }

    fn delete_topic<'a>(&'a self, cluster: &'a ClusterKey, id: &'a str) -> KafkaFuture<'a, bool> {
        Box::pin(async move {
            // No topic has an invalid id.
            let Some(topic_id) = uuid_of(id) else { return Ok(false) };
            let request = DeleteTopicsRequest {
                topics: vec![DeleteTopicState { topic_id, ..DeleteTopicState::default() }],
                timeout_ms: DELETION_TIMEOUT_MS,
                ..DeleteTopicsRequest::default()
            };
            let mut deleted = false;
            for result in self.call(cluster, request).await?.responses {
                if result.error_code == ErrorCode::UnknownTopicId as i16 {
                    continue;
                }
                check_error(result.error_code, result.error_message.as_deref())?;
                deleted = true;
            }
            Ok(deleted)
        })
    }

    fn layout<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Layout> {
        Box::pin(self.read_layout(cluster))
    }

    fn space<'a>(&'a self, cluster: &'a ClusterKey, brokers: &'a [i32]) -> KafkaFuture<'a, BTreeMap<i32, Space>> {
        Box::pin(async move { Ok(self.read_space(cluster, brokers).await) })
    }

    fn findings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        brokers: &'a [i32],
    ) -> BoxFuture<'a, BTreeMap<i32, BrokerFindings>> {
        Box::pin(self.read_findings(cluster, brokers))
    }

    fn loads<'a>(&'a self, cluster: &'a ClusterKey, brokers: &'a [i32], detail: i8) -> BoxFuture<'a, Reports> {
        Box::pin(self.read_loads(cluster, brokers, detail))
    }

    fn reassign<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        moves: &'a [Move],
        changes_replication: bool,
    ) -> KafkaFuture<'a, Vec<String>> {
        Box::pin(self.start_moves(cluster, moves, changes_replication, |_| Vec::new()))
    }

    fn reassign_if_unchanged<'a>(&'a self, cluster: &'a ClusterKey, moves: &'a [Move]) -> KafkaFuture<'a, Vec<String>> {
        Box::pin(self.start_moves(cluster, moves, false, |next| next.from.clone()))
    }

    fn cordon<'a>(&'a self, cluster: &'a ClusterKey, broker: i32, cordoned: bool) -> KafkaFuture<'a, ()> {
        Box::pin(self.set_cordoned(cluster, broker, cordoned))
    }

    fn limit_copying<'a>(&'a self, cluster: &'a ClusterKey, rate: Option<i64>) -> KafkaFuture<'a, ()> {
        Box::pin(self.set_copy_rate(cluster, rate))
    }

    fn unregister<'a>(&'a self, cluster: &'a ClusterKey, broker: i32) -> KafkaFuture<'a, ()> {
        Box::pin(self.remove_registration(cluster, broker))
    }

    fn forget(&self, cluster: &ClusterKey) {
        self.lock().remove(cluster);
    }
}

/// Formats a uuid like Kafka, as URL-safe base64 without padding.
pub(crate) fn kafka_id(id: uuid::Uuid) -> String {
    TopicId(id).to_string()
}

/// Parses an id, in exactly the form that [`kafka_id`] gives it.
fn uuid_of(id: &str) -> Option<uuid::Uuid> {
    let TopicId(uuid) = id.parse().ok()?;
    (kafka_id(uuid) == id).then_some(uuid)
}

#[cfg(test)]
mod tests {
    use super::connect::CONNECT_TIMEOUT;
    use super::*;

    #[test]
    fn formatting_and_parsing_an_id_are_inverse() {
        for number in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef, 1 << 127] {
            let uuid = uuid::Uuid::from_u128(number);
            assert_eq!(uuid_of(&kafka_id(uuid)), Some(uuid));
        }
        for wrong in [
            "",
            "id1",
            "ASNFZ4mrze8BI0VniavN7",
            "ASNFZ4mrze8BI0VniavN7/",
            "ASNFZ4mrze8BI0VniavN7wx",
            "ASNFZ4mrze8BI0VniavN7é",
        ] {
            assert_eq!(uuid_of(wrong), None, "{wrong}");
        }
    }

    /// The address of all brokers of all Clusters.
    struct Everywhere(String);

    impl Addresses for Everywhere {
        fn bootstrap(&self, _: &ClusterKey) -> String {
            self.0.clone()
        }

        fn private(&self, _: &ClusterKey, _: i32) -> String {
            self.0.clone()
        }

        fn certificate<'a>(&'a self, _: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
            let own = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
            let certificate = own.cert.pem().into_bytes();
            let key = own.signing_key.serialize_pem().into_bytes();
            let files = TlsFiles { certificate: certificate.clone(), key, client_ca: Some(certificate) };
            Box::pin(async move { Ok(TlsClient::checking_names(&files).unwrap()) })
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn requests_to_an_unresponsive_cluster_fail_together() {
        // Accepts connections and never responds.
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let kafka = Arc::new(WireKafka::new(Box::new(Everywhere(silent.local_addr().unwrap().to_string()))));
        let key = ClusterKey { namespace: "shop".into(), name: "events".into() };
        let begun = Instant::now();
        let call =
            || async { assert!(matches!(kafka.topic(&key, "orders").await, Err(KafkaError::Unreachable { .. }))) };
        futures::future::join_all((0..50).map(|_| call())).await;
        for _ in 0..50 {
            call().await;
        }
        // If the calls of either group timed out one after another, they would take 50 timeouts.
        assert!(begun.elapsed() < CONNECT_TIMEOUT * 40, "{:?}", begun.elapsed());
    }
}
