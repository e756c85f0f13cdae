// SPDX-License-Identifier: Apache-2.0
//! Connections to the brokers of a cluster: sends a request to any broker, to a given one, or to the coordinator of a
//! group or of a transactional id.

mod failover;
mod short_calls;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::TopicName;
use odradek_wire::client::{ClientError, ClientOptions};
use odradek_wire::messages::{
    FindCoordinatorRequest, MetadataRequest, MetadataRequestTopic, MetadataResponse, RequestEffect,
};
use odradek_wire::{ApiKey, ErrorCode, Request, Text, via};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connection::{ClientConfig, Connection};
use crate::error::{Error, Subject, check};
use crate::isolation::Isolation;
use crate::memory::RecordMemory;
use crate::retry::Retry;

/// How long a request is repeated while its coordinator starts, moves or does not respond. A coordinator moves
/// within seconds, and loading its partition rarely takes longer.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a change is repeated while the controller is replaced. An election takes seconds. A broker that finds no
/// controller at all takes longer than this to say so, and is not asked again.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of most requests, Kafka's `request.timeout.ms`.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of the slowest request: JoinGroup waits until all members have joined again, for which Kafka's consumers
/// have 5 minutes (`max.poll.interval.ms`).
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(310);

/// Keeps a large future that is rarely needed out of the futures of all callers.
type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A client of one cluster. Has at most one connection to each address; each request has a timeout.
#[derive(Debug)]
pub struct Client {
    config: Arc<ClientConfig>,
    options: ClientOptions,
    /// Addresses of the brokers by id, from the last metadata.
    brokers: BTreeMap<i32, String>,
    /// Idle connections by address.
    connections: BTreeMap<String, Connection>,
    /// Addresses whose last request has not been answered: it has failed, was cancelled, or is still running.
    unanswered: BTreeSet<String>,
    /// The group or transactional id that was used last, and the broker that coordinates it.
    coordinator: Option<(Coordinated, i32)>,
    isolation: Isolation,
    memory: RecordMemory,
}

/// What has a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Coordinated {
    Group(String),
    /// A transactional id.
    Transaction(String),
}

impl Coordinated {
    /// The key and its type in a request (`CoordinatorType` in Kafka).
    fn key(&self) -> (Text, i8) {
        match self {
            Self::Group(group) => (group.as_str().into(), 0),
            Self::Transaction(id) => (id.as_str().into(), 1),
        }
    }

    fn subject(&self) -> Subject {
        match self {
            Self::Group(group) => Subject::Group(group.clone()),
            Self::Transaction(id) => Subject::Transaction(id.clone()),
        }
    }
}

/// The newest version to use. Later ones have topic ids instead of names, which would have to be looked up for each
/// topic of a response.
fn newest_version(api: ApiKey) -> i16 {
    match api {
        ApiKey::Fetch => 12,
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => 9,
        other => other.max_version(),
    }
}

/// The version of an API to use on this connection.
fn version(connection: &Connection, api: ApiKey) -> Result<i16, Error> {
    let version = connection.version(api).map(|version| version.min(newest_version(api)));
    let lowest = connection.broker_versions().api_keys.iter().find(|offered| offered.api_key == api.code());
    match (version, lowest) {
        (Some(version), Some(lowest)) if version >= lowest.min_version => Ok(version),
        _ => Err(Error::Unsupported { api }),
    }
}

/// Where to send a request: an idle connection, or the address for a new one.
pub(crate) struct Route {
    pub(crate) address: String,
    connection: Option<Connection>,
    config: Arc<ClientConfig>,
    pub(crate) options: ClientOptions,
}

impl Route {
    async fn connect(&mut self) -> Result<Connection, Error> {
        match self.connection.take() {
            Some(connection) => Ok(connection),
            None => self.new_connection().await,
        }
    }

    fn new_connection(&self) -> BoxFuture<'_, Result<Connection, Error>> {
        Box::pin(Connection::open(&self.address, &self.config, self.options.clone()))
    }

    /// Returns the address, the connection, and the version of an API to use on it.
    pub(crate) async fn open(mut self, api: ApiKey) -> Result<(String, Connection, i16), Error> {
        let connection = self.connect().await?;
        let version = version(&connection, api)?;
        Ok((self.address, connection, version))
    }

    /// Sends a request, and returns the response and the connection. `request` gets the version.
    async fn call<R: Request>(
        mut self,
        limit: Duration,
        request: impl Fn(i16) -> R,
    ) -> Result<(R::Response, Connection), Error> {
        let mut connection = self.connect().await?;
        let version = version(&connection, R::KEY)?;
        let response = timeout(limit, connection.call_version(&request(version), version))
            .await
            .unwrap_or(Err(ClientError::TimedOut { step: R::KEY.name(), limit }))
            .map_err(|cause| Error::Unreachable { address: self.address, cause })?;
        Ok((response, connection))
    }
}

impl Client {
    /// A client that connects for its first request. It knows no broker ids before [`Self::metadata`].
    pub fn unconnected(config: ClientConfig) -> Self {
        let (brokers, connections) = (BTreeMap::new(), BTreeMap::new());
        // Each call has its own timeout, see `Route::call`.
        let options = ClientOptions { request_timeout: JOIN_TIMEOUT, ..ClientOptions::default() };
        let (config, isolation, memory) = (Arc::new(config), Isolation::default(), RecordMemory::default());
        Self {
            config,
            options,
            brokers,
            connections,
            unanswered: BTreeSet::new(),
            coordinator: None,
            isolation,
            memory,
        }
    }

    /// Connects to the first bootstrap address that responds, and requests the addresses of all brokers.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no bootstrap address responds, and [`Error::Security`] if TLS or the login
    /// fails.
    pub async fn connect(config: ClientConfig) -> Result<Self, Error> {
        let mut client = Self::unconnected(config);
        match client.metadata(Some(&[])).await {
            Ok(_) => Ok(client),
            Err(error) => Err(client.config.detect_missing_login(error).await),
        }
    }

    /// The settings of its connections, for another client of the same account.
    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Uses these settings for new connections, such as a renewed certificate.
    pub fn set_config(&mut self, config: ClientConfig) {
        self.config = Arc::new(config);
    }

    /// Which records [`Consumer`](crate::Consumer)s get, and where partitions end for them. By default all records.
    pub fn set_isolation(&mut self, isolation: Isolation) {
        self.isolation = isolation;
    }

    /// See [`Self::set_isolation`].
    pub(crate) fn isolation(&self) -> Isolation {
        self.isolation
    }

    /// Lets its [`Consumer`](crate::Consumer)s share this memory with those of other clients.
    pub fn set_memory(&mut self, memory: RecordMemory) {
        self.memory = memory;
    }

    /// The memory for the records of its consumers. By default each client has its own.
    pub fn memory(&self) -> &RecordMemory {
        &self.memory
    }

    /// Ids of the brokers according to the last metadata.
    pub fn brokers(&self) -> impl Iterator<Item = i32> {
        self.brokers.keys().copied()
    }

    /// Requests brokers and topics; `None` requests all topics. Creates no topics.
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if the broker rejects the request as a whole. An error of a single topic
    /// does not fail the call.
    pub async fn metadata(&mut self, topics: Option<&[TopicName]>) -> Result<MetadataResponse, Error> {
        let name = |topic: &TopicName| MetadataRequestTopic {
            name: Some(Text::from(topic.as_str())),
            ..MetadataRequestTopic::default()
        };
        let topics: Option<Vec<_>> = topics.map(|topics| topics.iter().map(name).collect());
        let response = self
            .call(|_| MetadataRequest {
                topics: topics.clone(),
                allow_auto_topic_creation: false,
                ..MetadataRequest::default()
            })
            .await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        self.set_brokers(&response);
        Ok(response)
    }

    /// Takes the addresses of the brokers from a response.
    pub fn set_brokers(&mut self, response: &MetadataResponse) {
        let address =
            |host: &str, port| if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        self.brokers =
            response.brokers.iter().map(|broker| (broker.node_id, address(&broker.host, broker.port))).collect();
        // Connections to removed brokers are of no use any more.
        let (brokers, bootstrap) = (&self.brokers, &self.config.bootstrap);
        let is_known = |address: &String| bootstrap.contains(address) || brokers.values().any(|a| a == address);
        self.connections.retain(|address, _| is_known(address));
        self.unanswered.retain(is_known);
    }

    /// Sends a request to any broker. A read also goes to the next broker if the first one fails or is late. A request
    /// that changes something is sent only once, to a broker that has just responded to a read.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no broker that was tried responds, [`Error::Security`] if TLS or the login
    /// fails, and [`Error::Unsupported`] if the broker does not support the request. Error codes in the response are
    /// not checked.
    pub async fn call<R: Request>(&mut self, request: impl Fn(i16) -> R) -> Result<R::Response, Error> {
        let addresses = self.addresses();
        if R::KEY.effect() == RequestEffect::Reads {
            let (_, response) = self.call_hedged(addresses, REQUEST_TIMEOUT, &mut Vec::new(), &request).await?;
            return Ok(response);
        }
        let (address, metadata) = self.probe(addresses).await?;
        self.set_brokers(&metadata);
        self.call_address(address, REQUEST_TIMEOUT, &request).await
    }

    /// Sends a change that brokers forward to the controller, and repeats it after `NOT_CONTROLLER`. `code` returns the
    /// error code of a response. The former controller may have made the change, so the request must name the state
    /// that it wants, not a step towards it.
    pub(crate) async fn call_controller<R: Request>(
        &mut self,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> Option<i16>,
    ) -> Result<R::Response, Error> {
        let mut retry = Retry::within(ELECTION_TIMEOUT);
        loop {
            let response = self.call(&request).await?;
            let is_final = code(&response) != Some(ErrorCode::NotController.code());
            if is_final || !retry.pause().await {
                return Ok(response);
            }
        }
    }

    /// Sends a request to one broker. Stops waiting if the broker is late and has been fenced.
    ///
    /// # Errors
    /// Fails if the broker is unknown, does not respond within `limit` or does not support the request, or if TLS or
    /// the login fails. Error codes in the response are not checked.
    pub async fn call_broker<R: Request>(
        &mut self,
        broker: i32,
        limit: Duration,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, Error> {
        let address = self.address(broker)?;
        self.call_address(address, limit, &request).await
    }

    /// Sends requests to several brokers at the same time. Stops waiting for late brokers that have been fenced.
    pub(crate) async fn call_brokers<R: Request>(
        &mut self,
        requests: BTreeMap<i32, R>,
    ) -> BTreeMap<i32, Result<R::Response, Error>> {
        let limit = REQUEST_TIMEOUT;
        let mut responses = BTreeMap::new();
        let (mut calls, mut awaited) = (JoinSet::new(), BTreeMap::new());
        for (broker, request) in requests {
            match self.route(broker) {
                Ok(route) => {
                    let address = route.address.clone();
                    awaited.insert(broker, address.clone());
                    let call = async move { (broker, address, route.call(limit, |_| request.clone()).await) };
                    calls.spawn(via::scope(via::current(), call));
                }
                Err(error) => drop(responses.insert(broker, Err(error))),
            }
        }
        loop {
            let brokers: Vec<i32> = awaited.keys().copied().collect();
            let done = tokio::select! {
                biased;
                done = calls.join_next() => done,
                () = self.await_fencing(&brokers) => None,
            };
            let Some(done) = done else { break };
            // A task ends early only if it panics.
            let Ok((broker, address, outcome)) = done else { continue };
            awaited.remove(&broker);
            let response = outcome.map(|(response, connection)| {
                self.keep_connection(address, connection);
                response
            });
            responses.insert(broker, response);
        }
        responses.extend(awaited.into_iter().map(|(broker, address)| (broker, Err(Error::fenced(address)))));
        responses
    }

    /// As [`Self::call_coordinator_of`], for a group.
    pub(crate) async fn call_coordinator<R: Request>(
        &mut self,
        group: &str,
        limit: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Error> {
        self.call_coordinator_of(&Coordinated::Group(group.to_owned()), limit, request, code).await
    }

    /// Sends a request to a coordinator, and repeats it while there is none. `code` returns the error code of a response.
    pub(crate) async fn call_coordinator_of<R: Request>(
        &mut self,
        coordinated: &Coordinated,
        limit: Duration,
        request: impl Fn(i16) -> R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Error> {
        let mut retry = Retry::within(COORDINATOR_TIMEOUT);
        loop {
            let outcome = match self.coordinator_of(coordinated).await {
                Ok(broker) => self.call_broker(broker, limit, &request).await,
                Err(error) => Err(error),
            };
            let failure = match outcome {
                Ok(response) => match ErrorCode::from_code(code(&response)) {
                    Some(
                        code @ (ErrorCode::NotCoordinator
                        | ErrorCode::CoordinatorNotAvailable
                        | ErrorCode::CoordinatorLoadInProgress),
                    ) => Error::refused(coordinated.subject(), code),
                    _ => return Ok(response),
                },
                Err(error) if error.is_retriable() => error,
                Err(error) => return Err(error),
            };
            self.coordinator = None;
            if !retry.pause().await {
                return Err(failure);
            }
        }
    }

    /// Id of the broker that coordinates a group.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the group has no available coordinator, or the account may not describe the
    /// group.
    pub async fn coordinator(&mut self, group: &str) -> Result<i32, Error> {
        self.coordinator_of(&Coordinated::Group(group.to_owned())).await
    }

    /// Id of the broker that coordinates a group or a transactional id.
    pub(crate) async fn coordinator_of(&mut self, coordinated: &Coordinated) -> Result<i32, Error> {
        if let Some((known, broker)) = &self.coordinator
            && known == coordinated
        {
            return Ok(*broker);
        }
        let (key, key_type) = coordinated.key();
        let response = self
            .call(|version| {
                let key = key.clone();
                if version < 4 {
                    return FindCoordinatorRequest { key, key_type, ..FindCoordinatorRequest::default() };
                }
                FindCoordinatorRequest { coordinator_keys: vec![key], key_type, ..FindCoordinatorRequest::default() }
            })
            .await?;
        let (code, message, broker) = match response.coordinators.into_iter().next() {
            Some(found) => (found.error_code, found.error_message, found.node_id),
            None => (response.error_code, response.error_message, response.node_id),
        };
        check(|| coordinated.subject(), code, message.as_deref())?;
        if !self.brokers.contains_key(&broker) {
            self.metadata(Some(&[])).await?;
        }
        self.coordinator = Some((coordinated.clone(), broker));
        Ok(broker)
    }

    /// The way to a broker on a new connection.
    pub(crate) fn new_route(&self, broker: i32) -> Result<Route, Error> {
        let config = Arc::clone(&self.config);
        Ok(Route { address: self.address(broker)?, connection: None, config, options: self.options.clone() })
    }

    /// The way to a broker on an idle connection, which is removed from the client, or on a new one.
    pub(crate) fn route(&mut self, broker: i32) -> Result<Route, Error> {
        let address = self.address(broker)?;
        Ok(self.route_to(address))
    }

    /// Keeps an idle connection for the next request to its address.
    pub(crate) fn keep_connection(&mut self, address: String, connection: Connection) {
        self.unanswered.remove(&address);
        self.connections.insert(address, connection);
    }

    /// Closes the idle connections, and keeps the addresses of the brokers.
    pub(crate) fn close_connections(&mut self) {
        self.connections.clear();
    }

    fn route_to(&mut self, address: String) -> Route {
        self.unanswered.insert(address.clone());
        let connection = self.connections.remove(&address).and_then(|mut open| open.is_open().then_some(open));
        Route { address, connection, config: Arc::clone(&self.config), options: self.options.clone() }
    }

    /// The address of a broker according to the last metadata.
    ///
    /// # Errors
    /// Fails with `REPLICA_NOT_AVAILABLE` if the last metadata does not list the broker.
    pub fn address(&self, broker: i32) -> Result<String, Error> {
        let unknown = || Error::refused(Subject::Cluster, ErrorCode::ReplicaNotAvailable);
        self.brokers.get(&broker).cloned().ok_or_else(unknown)
    }

    async fn call_address<R: Request>(
        &mut self,
        address: String,
        limit: Duration,
        request: &impl Fn(i16) -> R,
    ) -> Result<R::Response, Error> {
        let (broker, route) = (self.broker_at(&address), self.route_to(address.clone()));
        let (response, connection) = tokio::select! {
            biased;
            outcome = route.call(limit, request) => outcome?,
            () = self.await_fencing(broker.as_slice()) => return Err(Error::fenced(address)),
        };
        self.keep_connection(address, connection);
        Ok(response)
    }
}

async fn within<T>(limit: Duration, address: String, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = || Error::Unreachable { address, cause: ClientError::TimedOut { step: "response", limit } };
    timeout(limit, call).await.unwrap_or_else(|_| Err(late()))
}
