// SPDX-License-Identifier: Apache-2.0
//! Fetches only the first bytes of each partition's batches, for callers that need just the batch headers. The whole
//! response is charged to the client's memory, but only until those bytes are copied.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use odradek_wire::Records;
use odradek_wire::client::ClientError;
use odradek_wire::messages::{FetchRequest, FetchResponse};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::leader_connection::LeaderConnection;
use crate::cluster::Client;
use crate::error::{Error, Subject};

impl Client {
    /// Like [`Self::call_brokers_within`], but returns at most the first `partition_bytes` of each partition's batches.
    ///
    /// # Errors
    /// A broker's result is an error if the broker is unknown or does not respond within `limit`, or if its response
    /// does not fit into the memory for records.
    pub async fn fetch_starts_within(
        &mut self,
        limit: Duration,
        partition_bytes: usize,
        requests: BTreeMap<i32, FetchRequest>,
    ) -> BTreeMap<i32, Result<FetchResponse, Error>> {
        let (mut responses, mut calls) = (BTreeMap::new(), JoinSet::new());
        for (broker, request) in requests {
            let (route, memory) = (self.route(broker), self.memory().clone());
            let call = async move {
                let route = route?;
                let (address, options) = (route.address.clone(), route.options.clone());
                let mut fetch = pin!(async {
                    let (response, connection) =
                        LeaderConnection::open(broker, route).await?.fetch(&request, &memory).await?;
                    let starts = copy_starts(response, partition_bytes);
                    Ok::<_, Error>((starts, connection.into_connection(options).await))
                });
                match timeout(limit, &mut fetch).await {
                    Ok(outcome) => outcome.map(|(starts, connection)| (starts, address, connection)),
                    Err(_) if memory.is_exhausted() => {
                        let reason = "the memory for records is at its limit".to_owned();
                        Err(Error::Unreadable { subject: Subject::Broker(broker), reason })
                    }
                    Err(_) => {
                        Err(Error::Unreachable { address, cause: ClientError::TimedOut { step: "response", limit } })
                    }
                }
            };
            calls.spawn(async move { (broker, call.await) });
        }
        while let Some(done) = calls.join_next().await {
            // A task ends early only if it panics.
            let Ok((broker, outcome)) = done else { continue };
            let response = outcome.map(|(response, address, connection)| {
                if let Some(connection) = connection {
                    self.keep_connection(address, connection);
                }
                response
            });
            responses.insert(broker, response);
        }
        responses
    }
}

/// A response that does not refer to the bytes of its frame.
fn copy_starts(mut response: FetchResponse, partition_bytes: usize) -> FetchResponse {
    for topic in &mut response.responses {
        topic.topic = topic.topic.to_string().into();
        for data in &mut topic.partitions {
            let batches = data.records.take().and_then(Records::into_bytes).unwrap_or_default();
            data.records = Some(Bytes::copy_from_slice(&batches[..batches.len().min(partition_bytes)]).into());
        }
    }
    FetchResponse { error_code: response.error_code, responses: response.responses, ..FetchResponse::default() }
}
