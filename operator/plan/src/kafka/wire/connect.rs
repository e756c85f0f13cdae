// SPDX-License-Identifier: Apache-2.0
//! Opens connections to the private listeners of a Cluster's brokers, where the operator identifies itself by a
//! certificate, and asks brokers for the state of the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_wire::client::tls::TlsClient;
use odradek_wire::client::{ClientError, ClientOptions, Connection};
use odradek_wire::frame::FrameError;
use odradek_wire::private::{ClusterStatusRequest, ClusterStatusResponse};
use odradek_wire::{EncodeError, Text};
use serde::de::DeserializeOwned;

use super::WireKafka;
use super::first_answer::first_answer;
use crate::kafka::{ClusterKey, KafkaError};

/// Timeout for connecting.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response. A topic with 100,000 partitions has about 5 MB of metadata.
pub(super) const MAX_RESPONSE_SIZE: usize = 8 * 1024 * 1024;
/// Maximum size of the metadata of all topics, which no single tenant controls. The brokers accept at most half a million
/// partitions, and each takes about 50 bytes.
pub(super) const MAX_ALL_TOPICS_SIZE: usize = 32 * 1024 * 1024;
/// Maximum size of an answer about the cluster: 200 brokers with 200 bytes each, and 20 partitions with names of up to
/// 249 bytes.
const MAX_ANSWER_SIZE: usize = 128 * 1024;
/// How long a certificate is used until it is read again. Brokers accept the former one for five minutes, and a new CA
/// is published five minutes before it signs.
const CERTIFICATE_TIME: Duration = Duration::from_mins(1);

/// HTTP's codes in the answers of brokers.
const FORBIDDEN: i16 = 403;
pub(super) const NOT_FOUND: i16 = 404;
const SERVER_ERRORS: i16 = 500;

/// The certificate for a Cluster's brokers, and when it was read.
pub(super) type LoadedCertificate = (Instant, Arc<TlsClient>);

impl WireKafka {
    /// Connects to the private listener at this address.
    pub(super) async fn open(&self, cluster: &ClusterKey, address: &str) -> Result<Connection, KafkaError> {
        self.open_with_limit(cluster, address, MAX_RESPONSE_SIZE).await
    }

    /// Like [`Self::open`], with another limit for the size of responses.
    pub(super) async fn open_with_limit(
        &self,
        cluster: &ClusterKey,
        address: &str,
        max_response_size: usize,
    ) -> Result<Connection, KafkaError> {
        let options = ClientOptions {
            client_id: Text::from_static(crate::OPERATOR),
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
            max_response_size,
        };
        if !self.addresses.is_encrypted() {
            return Connection::connect(address, options).await.map_err(|error| unreachable(address, &error));
        }
        let certificate = self.certificate(cluster).await?;
        let connected = Connection::connect_encrypted(address, &certificate, options).await;
        connected.map_err(|error| unreachable(address, &error))
    }

    /// The certificate for the brokers of a Cluster.
    async fn certificate(&self, cluster: &ClusterKey) -> Result<Arc<TlsClient>, KafkaError> {
        let loaded = self.lock().entry(cluster.clone()).or_default().certificate.clone();
        if let Some((at, certificate)) = loaded
            && at.elapsed() < CERTIFICATE_TIME
        {
            return Ok(certificate);
        }
        let loaded = self.addresses.certificate(cluster).await;
        let certificate = loaded.map_err(|reason| unreachable(&self.addresses.bootstrap(cluster), &reason))?;
        let certificate = Arc::new(certificate);
        // A deleted Cluster has no entry any more.
        if let Some(connections) = self.lock().get_mut(cluster) {
            connections.certificate = Some((Instant::now(), Arc::clone(&certificate)));
        }
        Ok(certificate)
    }

    /// Asks these brokers about the cluster; `None` if the answer is 404. `path` is one of their HTTP port.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        cluster: &ClusterKey,
        brokers: &[i32],
        path: &str,
    ) -> Result<Option<T>, KafkaError> {
        let attempts: Vec<_> = brokers.iter().map(|broker| self.ask_broker(cluster, *broker, path)).collect();
        let ClusterStatusResponse { status, body } = first_answer(attempts).await?;
        if status == NOT_FOUND {
            return Ok(None);
        }
        serde_json::from_slice(&body).map(Some).map_err(|error| KafkaError::Refused {
            code: status.to_string(),
            message: Some(format!("cannot read the answer about {path}: {error}")),
            retriable: true,
        })
    }

    async fn ask_broker(
        &self,
        cluster: &ClusterKey,
        broker: i32,
        path: &str,
    ) -> Result<ClusterStatusResponse, KafkaError> {
        let mut connection = self.connect_to(cluster, broker).await?;
        let request = ClusterStatusRequest { path: Text::from(path) };
        let answer = connection.call_peer(&request, REQUEST_TIMEOUT, MAX_ANSWER_SIZE).await;
        let answer = answer.map_err(|error| unreachable(&self.addresses.private(cluster, broker), &error))?;
        // With these, another broker may know the answer.
        if answer.status >= SERVER_ERRORS || answer.status == FORBIDDEN {
            return Err(KafkaError::Refused {
                code: answer.status.to_string(),
                message: Some(String::from_utf8_lossy(&answer.body).trim().to_owned()),
                retriable: true,
            });
        }
        Ok(answer)
    }
}

/// The error of a request on an established connection.
pub(super) fn request_error(address: &str, error: &ClientError) -> KafkaError {
    match error {
        ClientError::Encode(EncodeError::TooLong { length }) => {
            KafkaError::TooLarge(format!("a value of {length} bytes is too long for Kafka's protocol; shorten it"))
        }
        ClientError::Frame(FrameError::TooLarge { size, max }) => KafkaError::TooLarge(format!(
            "the brokers' response has {size} bytes, but the operator accepts at most {max}; reduce the number of \
             partitions, groups or ACLs that it describes"
        )),
        _ => unreachable(address, error),
    }
}

pub(super) fn unreachable(address: &str, reason: &dyn std::fmt::Display) -> KafkaError {
    KafkaError::Unreachable { address: address.to_owned(), reason: reason.to_string() }
}
