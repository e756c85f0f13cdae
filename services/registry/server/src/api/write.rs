// SPDX-License-Identifier: Apache-2.0
//! Sends a write to the leader, which may be this instance. During an election, the write waits for the new leader.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use odradek_model::Account;
use odradek_registry::{Command, ErrorCode, Reply, Version};
use odradek_service::Caller;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::audit::Author;
use crate::brokers::RETRY_BACKOFF;
use crate::call::{Call, Outcome, respond, text_response};
use crate::error::ApiError;
use crate::forwarding::{FORWARD_HEADER, NEW_FIELDS_HEADER};

/// How long a write waits for a leader: the session of a crashed one, a rebalance, and the first record of the new one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// Executes a command that does not depend on an earlier read.
pub(super) async fn execute(call: &Call, command: Command) -> Outcome {
    call.instance.log.catch_up().await?;
    let response = Attempts::begin(call, call.permissions.account()).execute(command).await?;
    response.ok_or_else(|| ApiError::new(ErrorCode::Store, "The subject has changed during the request."))
}

/// The response to a registration.
pub(super) async fn registered(call: &Call, version: &Version) -> Outcome {
    if !call.has_header(NEW_FIELDS_HEADER) {
        return respond(json!({"id": version.id}));
    }
    respond(call.describe(&call.instance.log.snapshot(), version).await?)
}

fn author(call: &Call) -> Author<'_> {
    let user = call.permissions.0.as_ref().and_then(Caller::account);
    Author {
        user,
        address: call.original.address,
        forwarded_for: call.original.forwarded_for(),
        via: call.original.via(),
    }
}

/// The attempts of one request to write.
pub(super) struct Attempts<'a> {
    call: &'a Call,
    /// Pays for what the write stores.
    account: Account,
    deadline: Instant,
}

impl<'a> Attempts<'a> {
    pub(super) fn begin(call: &'a Call, account: Account) -> Self {
        Self { call, account, deadline: Instant::now() + LEADER_TIMEOUT }
    }

    /// `None` if the subject has changed since the command was prepared.
    pub(super) async fn execute(&self, command: Command) -> Result<Option<Response>, ApiError> {
        let (call, instance) = (self.call, &self.call.instance);
        let is_forwarded = call.has_header(FORWARD_HEADER);
        let _held = call.hold(command.memory_bytes())?;
        let turn = Arc::new(instance.writes.acquire(&call.limit_key, 1, LEADER_TIMEOUT).await?);
        loop {
            instance.log.check_writable()?;
            let error = if is_forwarded || instance.forwarder.is_elected() {
                let change = instance.audit.begin(&command, author(call)).await?;
                let outcome = instance.writer.submit(command.clone(), self.account.clone(), Arc::clone(&turn)).await;
                change.finish(&outcome);
                match outcome {
                    Ok(Reply::Registered(version)) => return registered(call, &version).await.map(Some),
                    Ok(Reply::Done(body)) => return respond(body).map(Some),
                    Ok(Reply::Stale) => return Ok(None),
                    Err(error) => error,
                }
            } else {
                match instance.forwarder.forward(&call.original).await {
                    Ok(response) => {
                        // A lookup by id does not catch up. The write has happened also if this fails.
                        let _ = instance.log.catch_up().await;
                        return Ok(Some((response.status(), text_response(response.into_body())).into_response()));
                    }
                    Err(error) => error,
                }
            };
            // The instance that has forwarded the request looks for the new leader.
            if error.code != ErrorCode::NoLeader || is_forwarded || Instant::now() >= self.deadline {
                return Err(error.into());
            }
            sleep(RETRY_BACKOFF).await;
        }
    }
}
