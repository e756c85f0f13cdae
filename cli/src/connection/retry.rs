// SPDX-License-Identifier: Apache-2.0
//! Tries the bootstrap addresses again, so that a command outlasts the start or the restart of the brokers.
use std::time::Duration;

use odradek_client::{Client, ClientConfig, Error};
use odradek_wire::client::ClientError;
use tokio::time::{Instant, sleep};

use crate::output;

/// Default of `--connect-timeout`. A broker restarts within seconds, and a wrong address should not cost much more.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause between two attempts. A user hardly notices it, and a starting broker gets only a few connections a second.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// Begins attempts until `limit` has passed. An attempt that has begun runs to its own timeout.
pub(crate) async fn connect(config: ClientConfig, limit: Duration) -> Result<Client, Error> {
    let (begun, mut has_reported) = (Instant::now(), false);
    loop {
        let error = match Client::connect(config.clone()).await {
            Err(error) if is_transient(&error) && begun.elapsed() < limit => error,
            outcome => return outcome,
        };
        if !has_reported {
            output::note(&format!("Waiting up to {limit:?} for the cluster: {}", output::escaped(&error.to_string())));
            has_reported = true;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Waiting does not help against a wrong password, or a server that speaks another protocol.
fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Unreachable { cause: ClientError::Io(_) | ClientError::TimedOut { .. }, .. })
}
