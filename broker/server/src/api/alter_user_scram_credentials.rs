// SPDX-License-Identifier: Apache-2.0
//! AlterUserScramCredentials (51): creates, replaces and deletes SCRAM credentials.
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_metadata::{AlterScramCredentials, ScramCredentialChange};
use odradek_security::acl::Operation;
use odradek_security::sasl::{ScramCredential, ScramMechanism};
use odradek_wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialUpsertion,
};

use super::{ApiError, cluster_authorization_failed, execute_everywhere};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::alter_scram_credentials_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for AlterUserScramCredentialsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<AlterUserScramCredentialsResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || {
            let deleted = self.deletions.iter().map(|deletion| deletion.name.to_string());
            let users: BTreeSet<String> =
                deleted.chain(self.upsertions.iter().map(|one| one.name.to_string())).collect();
            let results = users.into_iter().map(|user| result(user, Err(cluster_authorization_failed())));
            AlterUserScramCredentialsResponse {
                results: results.collect(),
                ..AlterUserScramCredentialsResponse::default()
            }
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: AlterUserScramCredentialsRequest,
) -> HandlerOutcome<AlterUserScramCredentialsResponse> {
    let deletions = request.deletions.iter().map(|deletion| ScramCredentialChange {
        user: deletion.name.to_string(),
        mechanism: ScramMechanism::from_id(deletion.mechanism),
        credential: None,
    });
    let changes: Vec<_> = deletions.chain(request.upsertions.iter().map(upsertion)).collect();
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let users: BTreeSet<String> = changes.iter().map(|change| change.user.clone()).collect();
        let command = AlterScramCredentials { changes };
        let results: Vec<_> = match execute_everywhere(&broker, client, command).await {
            Ok(outcomes) => outcomes
                .into_iter()
                .map(|(user, outcome)| {
                    result(user, outcome.map_err(|error| (alter_scram_credentials_code(&error), error.to_string())))
                })
                .collect(),
            Err(error) => users.into_iter().map(|user| result(user, Err(error.clone()))).collect(),
        };
        AlterUserScramCredentialsResponse { results, ..AlterUserScramCredentialsResponse::default() }.into()
    })
}

/// The new credential. Only keys that verify the password are stored, not the hashed password of the request.
fn upsertion(upsertion: &ScramCredentialUpsertion) -> ScramCredentialChange {
    let mechanism = ScramMechanism::from_id(upsertion.mechanism);
    // The controller refuses too few iterations.
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    let credential =
        |mechanism| ScramCredential::new(mechanism, &upsertion.salted_password, upsertion.salt.to_vec(), iterations);
    ScramCredentialChange { user: upsertion.name.to_string(), mechanism, credential: mechanism.map(credential) }
}

fn result(user: String, outcome: Result<(), ApiError>) -> AlterUserScramCredentialsResult {
    let error = outcome.err();
    AlterUserScramCredentialsResult {
        user: user.into(),
        error_code: error.as_ref().map_or(0, |(code, _)| code.code()),
        error_message: error.map(|(_, message)| message.into()),
    }
}
