// SPDX-License-Identifier: Apache-2.0
//! Read-only requests with a short timeout, which includes the time to connect. They are for callers that prefer a
//! partial result to a late one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_wire::Request;
use odradek_wire::messages::MetadataRequest;
use odradek_wire::via;
use tokio::task::JoinSet;

use super::{Client, within};
use crate::error::Error;

impl Client {
    /// Sends a request that is safe to repeat to any broker, and also to the next one if that is late. Each broker has
    /// `limit` to respond. Adds the brokers that fail to `silent`, and tries those in it last.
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
        let (mut addresses, mut failed) = (self.addresses(), Vec::new());
        addresses.sort_by_key(|address| silent.iter().any(|id| self.brokers.get(id) == Some(address)));
        let outcome = self.call_hedged(addresses, limit, &mut failed, &request).await;
        silent.extend(failed.iter().filter_map(|address| self.broker_at(address)));
        outcome.map(|(_, response)| response)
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
                Ok(route) => drop(calls.spawn(via::scope(via::current(), async move {
                    let address = route.address.clone();
                    let outcome = within(limit, address.clone(), route.call(limit, |_| request.clone())).await;
                    (broker, address, outcome)
                }))),
                Err(error) => drop(responses.insert(broker, Err(error))),
            }
        }
        while let Some(done) = calls.join_next().await {
            // A task ends early only if it panics.
            let Ok((broker, address, outcome)) = done else { continue };
            let response = outcome.map(|(response, connection)| {
                self.keep_connection(address, connection);
                response
            });
            responses.insert(broker, response);
        }
        responses
    }
}
