// SPDX-License-Identifier: Apache-2.0
//! AlterClientQuotas (49): sets and removes client quotas (`ControllerApis.handleAlterClientQuotas`).
use std::sync::Arc;

use odradek_metadata::AlterClientQuotas;
use odradek_security::acl::Operation;
use odradek_security::quota::QuotaChange;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterationResult, AlteredEntity, EntityData,
};

use super::{ApiError, cluster_authorization_failed, execute_valid};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::alter_client_quotas_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for AlterClientQuotasRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<AlterClientQuotasResponse> {
        Authorization::all_or(access.cluster(Operation::AlterConfigs), || {
            let entries = std::mem::take(&mut self.entries).into_iter();
            response(entries.map(|entry| result(entry.entity, Err(cluster_authorization_failed()))))
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: AlterClientQuotasRequest,
) -> HandlerOutcome<AlterClientQuotasResponse> {
    let validate_only = request.validate_only;
    let changes: Vec<_> = request.entries.iter().map(change).collect();
    let entities: Vec<_> = request.entries.into_iter().map(|entry| entry.entity).collect();
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let command = |changes| AlterClientQuotas { changes, validate_only };
        let outcomes = execute_valid(&broker, client, changes, command, |outcomes| {
            let outcome =
                |outcome: Result<(), _>| outcome.map_err(|error| (alter_client_quotas_code(&error), error.to_string()));
            outcomes.into_iter().map(outcome).collect()
        });
        let outcomes = outcomes.await;
        response(entities.into_iter().zip(outcomes).map(|(entity, outcome)| result(entity, outcome))).into()
    })
}

fn change(entry: &AlteredEntity) -> Result<QuotaChange, ApiError> {
    let entity = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
    let ops = entry.ops.iter().map(|op| (&*op.key, (!op.remove).then_some(op.value)));
    QuotaChange::parse(entity, ops).map_err(|error| (ErrorCode::InvalidRequest, error.to_string()))
}

fn response(entries: impl Iterator<Item = AlterationResult>) -> AlterClientQuotasResponse {
    AlterClientQuotasResponse { entries: entries.collect(), ..AlterClientQuotasResponse::default() }
}

fn result(entity: Vec<EntityData>, outcome: Result<(), ApiError>) -> AlterationResult {
    let error = outcome.err();
    AlterationResult {
        error_code: error.as_ref().map_or(0, |(code, _)| code.code()),
        error_message: error.map(|(_, message)| message.into()),
        entity,
    }
}
