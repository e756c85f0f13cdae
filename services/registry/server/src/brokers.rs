// SPDX-License-Identifier: Apache-2.0
//! The connections of one task to the brokers, with the registry's own account.

use std::time::Duration;

use odradek_client::{Client, ClientConfig, Error};
use odradek_wire::client::ClientError;
use tokio::sync::watch;
use tokio::time::timeout;

/// Timeout of one request to one broker. A write can wait for a stalled broker twice, and still succeed in time.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause after a failure, Kafka's `retry.backoff.ms`.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A client that connects when it is needed, with the current settings.
#[derive(Debug)]
pub(crate) struct Brokers {
    config: watch::Receiver<ClientConfig>,
    client: Option<Client>,
}

impl Brokers {
    pub(crate) fn new(config: watch::Receiver<ClientConfig>) -> Self {
        Self { config, client: None }
    }

    pub(crate) async fn client(&mut self) -> Result<&mut Client, Error> {
        let config = self.config.borrow().clone();
        let client = match self.client.take() {
            Some(mut client) => {
                client.set_config(config);
                client
            }
            None => Box::pin(Client::connect(config)).await?,
        };
        Ok(self.client.insert(client))
    }

    /// After a failure, lets the next request go to a broker that responds.
    pub(crate) async fn recover(&mut self, error: &Error) {
        if let (Some(client), Error::Unreachable { .. }) = (&mut self.client, error) {
            // The next request reports that no broker responds.
            let _ = client.reconnect_within(REQUEST_TIMEOUT).await;
        }
    }
}

/// Limits a call whose own timeout is too long. `step` names it in the error.
pub(crate) async fn within<T>(
    limit: Duration,
    step: &'static str,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late =
        || Error::Unreachable { address: "of the cluster".to_owned(), cause: ClientError::TimedOut { step, limit } };
    timeout(limit, call).await.unwrap_or_else(|_| Err(late()))
}
