// SPDX-License-Identifier: Apache-2.0
//! Sends a change to the controller, and waits until the brokers have it, so that the next command sees the change.

use std::time::Duration;

use odradek_client::{Client, Subject};
use odradek_wire::{ErrorCode, Request};
use tokio::time::{Instant, sleep};

use crate::error::Error;

/// How long a change is repeated while no controller is active. An election takes a few seconds.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a change waits for the brokers. They get new metadata within milliseconds, unless they are slow or gone.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Sends a request that brokers forward to the controller. `outcome` finds the error code and the message in a response.
pub(crate) async fn change<R: Request>(
    client: &mut Client,
    subject: Subject,
    request: &R,
    outcome: impl Fn(&R::Response) -> Option<(i16, Option<&str>)>,
) -> Result<(), Error> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let response = client.call(|_| request.clone()).await?;
        let (code, message) = outcome(&response).unwrap_or((ErrorCode::UnknownServerError.code(), None));
        if code == ErrorCode::None.code() {
            return Ok(());
        }
        if code != ErrorCode::NotController.code() || Instant::now() >= deadline {
            return Err(odradek_client::Error::Refused { subject, code, message: message.map(Into::into) }.into());
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Repeats a request to each of these brokers until its response shows the change, for a limited time. The change is
/// complete even if a broker does not respond.
pub(crate) async fn await_brokers<R: Request>(
    client: &mut Client,
    brokers: Vec<i32>,
    request: &R,
    has_change: impl Fn(&R::Response) -> bool,
) {
    let deadline = Instant::now() + PROPAGATION_TIMEOUT;
    for broker in brokers {
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let is_behind = match client.call_broker(broker, left, |_| request.clone()).await {
                Ok(response) => !has_change(&response),
                Err(_) => false,
            };
            if !is_behind {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
