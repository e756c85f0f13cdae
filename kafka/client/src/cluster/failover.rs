// SPDX-License-Identifier: Apache-2.0
//! Finds a broker that responds, and finds out whether a late broker is still worth waiting for.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use odradek_wire::Request;
use odradek_wire::messages::{MetadataRequest, MetadataResponse};
use tokio::time::sleep;

use super::{BoxFuture, Client, REQUEST_TIMEOUT, within};
use crate::error::{Error, Subject, check};
use crate::hedging::{LATE_AFTER, first_response};

impl Client {
    /// All known addresses. Open connections come first, and addresses whose last request got no response come last.
    pub(super) fn addresses(&self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let all = self.connections.keys().chain(self.brokers.values()).chain(&self.config.bootstrap);
        let mut addresses: Vec<String> = all.filter(|address| seen.insert(*address)).cloned().collect();
        addresses.sort_by_key(|address| self.unanswered.contains(address));
        addresses
    }

    /// `None` for a bootstrap address that no broker advertises, such as the address of a load balancer.
    pub(super) fn broker_at(&self, address: &str) -> Option<i32> {
        self.brokers.iter().find_map(|(id, listed)| (listed == address).then_some(*id))
    }

    /// Sends a request that is safe to repeat, as [`first_response`] describes. `limit` applies to each address, and
    /// includes the time to connect.
    pub(super) async fn call_hedged<R: Request>(
        &mut self,
        addresses: Vec<String>,
        limit: Duration,
        failed: &mut Vec<String>,
        request: &impl Fn(i16) -> R,
    ) -> Result<(String, R::Response), Error> {
        let attempt = |address: String| within(limit, address.clone(), self.route_to(address).call(limit, request));
        let outcome = first_response(addresses, failed, attempt).await;
        let (address, (response, connection)) = outcome.ok_or_else(|| self.config.no_address())??;
        self.keep_connection(address.clone(), connection);
        Ok((address, response))
    }

    /// Returns the first of these addresses that responds, and its list of the brokers.
    pub(super) fn probe(&mut self, addresses: Vec<String>) -> BoxFuture<'_, Result<(String, MetadataResponse), Error>> {
        Box::pin(async move {
            let request = |_: i16| MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
            let (address, response) = self.call_hedged(addresses, REQUEST_TIMEOUT, &mut Vec::new(), &request).await?;
            check(|| Subject::Cluster, response.error_code, None)?;
            Ok((address, response))
        })
    }

    /// Returns once another broker lists none of the `awaited` brokers. The controller has then fenced them, and has
    /// moved their partitions and groups. Never returns for a broker that is merely slow, so the caller runs it
    /// alongside requests that have a timeout.
    pub(super) async fn await_fencing(&mut self, awaited: &[i32]) {
        while !awaited.is_empty() && self.brokers.len() > awaited.len() {
            sleep(LATE_AFTER).await;
            let mut others = self.addresses();
            others.retain(|address| self.broker_at(address).is_none_or(|id| !awaited.contains(&id)));
            let outcome = self.probe(others).await;
            match outcome {
                Ok((_, response)) if lists_only_others(&response, awaited) => return self.set_brokers(&response),
                // Brokers would log each further failed login.
                Err(error) if !error.is_retriable() => break,
                _ => {}
            }
        }
        pending::<()>().await;
    }
}

/// An empty list proves nothing: it comes from a broker that has no metadata yet.
fn lists_only_others(response: &MetadataResponse, awaited: &[i32]) -> bool {
    !response.brokers.is_empty() && response.brokers.iter().all(|broker| !awaited.contains(&broker.node_id))
}
