// SPDX-License-Identifier: Apache-2.0
//! Waits until a metadata change has reached all brokers, so that the next request sees the change whichever broker it
//! goes to.

use std::time::Duration;

use odradek_wire::Request;
use tokio::time::timeout;

use crate::cluster::Client;
use crate::retry::Retry;

/// How long a change waits until all brokers have it. Brokers get new metadata within milliseconds, unless they are
/// slow or gone; the change is complete without them.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    /// Repeats a request to each broker until its response has the change, for a limited time. Does not wait for brokers
    /// that cannot be reached.
    pub(crate) async fn await_change<R: Request>(&mut self, request: R, has_change: impl Fn(&R::Response) -> bool) {
        let mut retry = Retry::within(METADATA_TIMEOUT);
        let mut waiting: Vec<i32> = self.brokers().collect();
        let ask = async move {
            while !waiting.is_empty() {
                let requests = waiting.iter().map(|broker| (*broker, request.clone())).collect();
                let responses = self.call_brokers(requests).await;
                waiting.retain(|broker| matches!(responses.get(broker), Some(Ok(response)) if !has_change(response)));
                if !waiting.is_empty() && !retry.pause().await {
                    return;
                }
            }
        };
        let _ = timeout(METADATA_TIMEOUT, ask).await;
    }
}
