// SPDX-License-Identifier: Apache-2.0
//! Sends a change to the controller, and waits until the brokers have it, so that the next command sees the change.

use std::collections::BTreeMap;
use std::time::Duration;

use odradek_client::{Client, Subject};
use odradek_wire::messages::{ConfigResourceType, IncrementalAlterConfigsRequest};
use odradek_wire::{ErrorCode, Request, requests};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::setting_units::plain_values;

/// How long a change is repeated while no controller is active. An election takes a few seconds.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a change waits for the brokers. They get new metadata within milliseconds, unless they are slow or gone.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request to one broker may take, as in Kafka's clients.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Sends a request that brokers forward to the controller. `outcome` finds the error code and the message in a response.
/// A request about a running broker goes to that broker, which Kafka requires for the broker's settings.
pub(crate) async fn change<R: Request>(
    client: &mut Client,
    subject: Subject,
    request: &R,
    outcome: impl Fn(&R::Response) -> Option<(i16, Option<&str>)>,
) -> Result<(), Error> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let response = match subject {
            Subject::Broker(broker) if client.brokers().any(|running| running == broker) => {
                match client.call_broker(broker, REQUEST_TIMEOUT, |_| request.clone()).await {
                    // The metadata lists a stopped broker for a few more seconds. Setting a value twice does no harm.
                    Err(odradek_client::Error::Unreachable { .. }) => client.call(|_| request.clone()).await?,
                    response => response?,
                }
            }
            _ => client.call(|_| request.clone()).await?,
        };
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

/// Sets and removes settings of one resource, all or none of them.
pub(crate) async fn change_settings(
    client: &mut Client,
    subject: Subject,
    (kind, name): (ConfigResourceType, &str),
    set: &BTreeMap<String, String>,
    unset: &[String],
    validate_only: bool,
) -> Result<(), Error> {
    let set = plain_values("set", set)?;
    let changes = set.iter().map(|(setting, value)| (setting.as_str(), Some(value.as_str())));
    let changes = changes.chain(unset.iter().map(|setting| (setting.as_str(), None)));
    let request = IncrementalAlterConfigsRequest { validate_only, ..requests::alter_settings(kind, name, changes) };
    change(client, subject, &request, |response| {
        response.responses.first().map(|result| (result.error_code, result.error_message.as_deref()))
    })
    .await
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
