// SPDX-License-Identifier: Apache-2.0
//! Determines the password of a User, either from the Secret that the spec refers to or from the User's own Secret.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use odradek_crds::User;
use odradek_plan::user::credential::{self, Credential, Entropy};
use odradek_plan::user::status::UserOutcome;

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
