// SPDX-License-Identifier: Apache-2.0
//! UnregisterBroker (64): removes the registration of a broker that will not come back.
use std::sync::Arc;

use odradek_metadata::{CommandProgress, UnregisterBroker};
use odradek_model::BrokerId;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::{cluster_authorization_failed, execute};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::broker_state_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for UnregisterBrokerRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<UnregisterBrokerResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || {
            let (code, message) = cluster_authorization_failed();
            UnregisterBrokerResponse {
                error_code: code.code(),
                error_message: Some(message.into()),
                ..UnregisterBrokerResponse::default()
            }
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: UnregisterBrokerRequest,
) -> HandlerOutcome<UnregisterBrokerResponse> {
    let command = UnregisterBroker { broker_id: BrokerId(request.broker_id) };
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let error = match execute(&broker, client, command).await {
            Ok(Ok(CommandProgress::Complete)) => None,
            // The controller changes a limited number of partitions per command.
            Ok(Ok(CommandProgress::Incomplete)) => {
                let message = "the broker's partitions are still being reassigned; try again".to_owned();
                Some((ErrorCode::RequestTimedOut, message))
            }
            Ok(Err(error)) => Some((broker_state_code(&error), error.to_string())),
            Err(error) => Some(error),
        };
        let (error_code, error_message) = match error {
            None => (0, None),
            Some((code, message)) => (code.code(), Some(message.into())),
        };
        UnregisterBrokerResponse { error_code, error_message, ..UnregisterBrokerResponse::default() }.into()
    })
}
