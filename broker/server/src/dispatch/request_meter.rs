// SPDX-License-Identifier: Apache-2.0
//! Measures the time that threads spend on a request, for the quota `request_percentage` (KIP-124). The time for which
//! the request waits does not count.
//!
//! The meter reads the runtime's clock, so a simulation remains deterministic.
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use odradek_net::StartedRequest;
use tokio::time::Instant;

use crate::client_quotas::{ClientQuotas, QuotaClient};

/// Charges the measured time when it is dropped, so that a client also pays for a request that it abandons.
pub(super) struct RequestMeter {
    quotas: Arc<ClientQuotas>,
    client: QuotaClient,
    spent: Duration,
}

impl RequestMeter {
    pub(super) fn new(quotas: &Arc<ClientQuotas>, client: QuotaClient) -> Self {
        Self { quotas: Arc::clone(quotas), client, spent: Duration::ZERO }
    }

    /// Measures one step of the request.
    pub(super) fn measure<T>(&mut self, step: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let result = step();
        self.spent += begun.elapsed();
        result
    }

    /// Measures the remaining steps of a request that has started.
    pub(super) fn measure_rest(mut self, started: StartedRequest) -> StartedRequest {
        match started {
            StartedRequest::Complete(outcome) => StartedRequest::Complete(outcome),
            StartedRequest::Pending(rest) => {
                StartedRequest::Pending(Box::pin(async move { self.measure_polls(rest).await }))
            }
            StartedRequest::Starting(start) => StartedRequest::Starting(Box::pin(async move {
                let started = self.measure_polls(start).await;
                self.measure_rest(started)
            })),
        }
    }

    async fn measure_polls<T>(&mut self, mut future: Pin<Box<dyn Future<Output = T> + Send>>) -> T {
        poll_fn(|context| self.measure(|| future.as_mut().poll(context))).await
    }
}

impl Drop for RequestMeter {
    fn drop(&mut self) {
        self.quotas.record_request_time(&self.client, self.spent);
    }
}
