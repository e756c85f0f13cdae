// SPDX-License-Identifier: Apache-2.0
//! Read-only requests with a short timeout, which includes the time to connect. They are for callers that prefer a
//! partial result to a late one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_wire::Request;
use odradek_wire::client::ClientError;
use odradek_wire::messages::MetadataRequest;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Client;
use crate::error::Error;

impl Client {
    /// Sends a request to any broker, and to the next one if that does not respond within `limit`. Adds the brokers
    /// that fail to `silent`, and tries those in it last.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no broker responds within `limit`, [`Error::Security`] if TLS or the login
    /// fails, and [`Error::Unsupported`] if the broker does not support the request. Error codes in the response are
    /// not checked.
    pub async fn call_within<R: Request>(
        &mut self,
        limit: Duration,
        silent: &mut BTreeSet<i32>,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, Error> {
        let mut addresses: Vec<(Option<i32>, String)> =
            self.brokers.iter().map(|(id, address)| (Some(*id), address.clone())).collect();
        let unlisted = |address: &&String| !self.brokers.values().any(|listed| listed == *address);
        addresses.extend(self.config.bootstrap.iter().filter(unlisted).map(|address| (None, address.clone())));
        addresses.sort_by_key(|(id, address)| {
            (id.is_some_and(|id| silent.contains(&id)), !self.connections.contains_key(address))
        });
        let mut failure = None;
        for (id, address) in addresses {
            match within(limit, address.clone(), self.call_address(address, limit, &request)).await {
                Err(error @ Error::Unreachable { .. }) => {
                    silent.extend(id);
                    failure.get_or_insert(error);
                }
                outcome => return outcome,
            }
        }
        Err(failure.unwrap_or_else(|| self.config.no_address()))
    }

    /// Replaces all connections by one to a broker that responds within `limit`, and forgets the coordinator. For
    /// callers that have cancelled a late request: the next one would wait for the same broker.
    ///
    /// # Errors
    /// Fails if no broker responds within `limit`, or if TLS or the login fails.
    pub async fn reconnect_within(&mut self, limit: Duration) -> Result<(), Error> {
        let mut silent = self.coordinator.take().map(|(_, broker)| broker).into_iter().collect();
        self.connections.clear();
        let request = |_| MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        let response = self.call_within(limit, &mut silent, request).await?;
        self.set_brokers(&response);
        Ok(())
    }

    /// Sends a request to one broker, which must respond within `limit`.
    ///
    /// # Errors
    /// Fails if the broker is unknown, does not respond within `limit` or does not support the request, or if TLS or
    /// the login fails. Error codes in the response are not checked.
    pub async fn call_broker_within<R: Request>(
        &mut self,
        limit: Duration,
        broker: i32,
        request: impl Fn(i16) -> R,
    ) -> Result<R::Response, Error> {
        let address = self.address(broker)?;
        within(limit, address.clone(), self.call_address(address, limit, &request)).await
    }

    /// Sends requests to several brokers at the same time, which must respond within `limit`.
    ///
    /// # Errors
    /// A broker's result is an error in the same cases as for [`Self::call_broker_within`].
    pub async fn call_brokers_within<R: Request>(
        &mut self,
        limit: Duration,
        requests: BTreeMap<i32, R>,
    ) -> BTreeMap<i32, Result<R::Response, Error>> {
        let (mut responses, mut calls) = (BTreeMap::new(), JoinSet::new());
        for (broker, request) in requests {
            match self.route(broker) {
                Ok(route) => drop(calls.spawn(async move {
                    let address = route.address.clone();
                    let outcome = within(limit, address.clone(), route.call(limit, |_| request.clone())).await;
                    (broker, address, outcome)
                })),
                Err(error) => drop(responses.insert(broker, Err(error))),
            }
        }
        while let Some(done) = calls.join_next().await {
            // A task ends early only if it panics.
            let Ok((broker, address, outcome)) = done else { continue };
            let response = outcome.map(|(response, connection)| {
                self.connections.insert(address, connection);
                response
            });
            responses.insert(broker, response);
        }
        responses
    }
}

async fn within<T>(limit: Duration, address: String, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = || Error::Unreachable { address, cause: ClientError::TimedOut { step: "response", limit } };
    timeout(limit, call).await.unwrap_or_else(|_| Err(late()))
}
