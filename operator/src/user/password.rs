// SPDX-License-Identifier: Apache-2.0
//! Determines the password of a User, either from the Secret that the spec refers to or from the User's own Secret, and
//! completes a change of the password that was interrupted.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use odradek_crds::{User, names};
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::kafka::KafkaError;
use odradek_plan::kafka::users::{ScramPassword, UserChanges};
use odradek_plan::user::credential::{self, Credential, Entropy};
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::{client_files, validate};
use serde_json::json;

use super::own_secret;
use crate::context::Context;
use crate::random;

/// Determines the password that a User should have now. `present` is the User's own Secret.
pub(super) async fn determine(
    user: &User,
    present: Option<&Secret>,
    context: &Context,
) -> Result<Credential, UserOutcome> {
    let chosen = match &user.spec.authentication.password {
        Some(source) => {
            let source = &source.secret_key_ref;
            let found = own_secret::get(&user.namespace().unwrap_or_default(), &source.name, context).await?;
            let chosen = credential::chosen(source, found.as_ref());
            Some(chosen.map_err(|(reason, message)| UserOutcome::Retrying { reason, message })?)
        }
        None => None,
    };
    let entropy = Entropy { password: random::bytes(), salt: random::bytes() };
    Ok(credential::determine(user, chosen, present, &entropy))
}

/// The outcome if the brokers did not take the password that the Secret already contains. Unlike other outages, this ends `Ready`.
pub(super) fn pending(error: &KafkaError) -> UserOutcome {
    UserOutcome::Retrying {
        reason: "PasswordPending",
        message: format!("the Secret contains a new password that is not set on the brokers yet: {error}"),
    }
}

/// Sets a pending password on the brokers, although the User has been paused or has become invalid since the change began.
/// Otherwise its clients could not log in with the Secret. Returns the Secret as it is afterwards.
pub(super) async fn complete_change(user: &User, live: Secret, context: &Context) -> Result<Secret, UserOutcome> {
    let annotations = live.annotations();
    let salt = annotations
        .get(names::PENDING_ANNOTATION)
        .filter(|salt| Some(*salt) == annotations.get(names::SALT_ANNOTATION));
    let password = text_of(&live, client_files::PASSWORD).filter(|password| !client_files::is_edited(&live, password));
    let (Some(salt), Some(password), Some(name)) = (salt, password, validate::managed_name(user)) else {
        return Ok(live);
    };
    let cluster = validate::cluster_key(user);
    // The spec may name another mechanism by now.
    for mechanism in context.kafka.user(&cluster, name).await.map_err(|error| pending(&error))?.mechanisms {
        let password = Some(ScramPassword { mechanism, password: password.clone(), salt: salt.clone().into_bytes() });
        let changes = UserChanges { password, ..UserChanges::default() };
        context.kafka.alter_user(&cluster, name, &changes).await.map_err(|error| pending(&error))?;
    }
    own_secret::patch(&live, json!({"metadata": {"annotations": {names::PENDING_ANNOTATION: null}}}), context).await
}
