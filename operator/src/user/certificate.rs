// SPDX-License-Identifier: Apache-2.0
//! Determines the certificate of a User. The clients CA that signs it is in a Secret beside the Cluster.

use k8s_openapi::api::core::v1::Secret;
use odradek_crds::User;
use odradek_plan::certificates::has_other_issuer;
use odradek_plan::cluster::certificates::{authority_identity, has_new_key, is_trusted_by_brokers};
use odradek_plan::cluster::reference::ReferencedCluster;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::user::certificate::{self, Signer, UserCertificate};
use odradek_plan::user::status::UserOutcome;

use super::own_secret;
use crate::context::Context;

/// Determines the certificate that a User should have now, and whether brokers may still refuse it. `present` is the User's own Secret.
pub(super) async fn determine(
    user: &User,
    key: &ClusterKey,
    cluster: &ReferencedCluster,
    present: Option<&Secret>,
    context: &Context,
) -> Result<(UserCertificate, bool), UserOutcome> {
    let (authority, now) = (&cluster.clients_authority, Context::now().0);
    let signing = own_secret::get(&key.namespace, &authority.secret, context).await?;
    let published = own_secret::get(&key.namespace, &authority.published, context).await?;
    let (Some(signing), Some(published)) = (signing, published) else {
        let message = format!("the clients CA of Cluster {} does not exist yet; see its conditions", key.name);
        return Err(UserOutcome::Retrying { reason: "AuthorityNotReady", message });
    };
    let refuse = |problem: &str| UserOutcome::Rejected {
        reason: "InvalidAuthority",
        message: format!(
            "the clients CA of Cluster {}, in Secret {}: {problem}; correct that Secret, or use another type in spec.authentication",
            key.name, authority.secret
        ),
    };
    let no_key = "it has no key, so another system has to sign the certificates of clients";
    let identity = authority_identity(&signing).ok_or_else(|| refuse(no_key))?;
    let has_reached_brokers = is_trusted_by_brokers(&identity, &published, now);
    // A certificate that is no longer trusted is not worth keeping.
    let is_locked_out = present.is_some_and(|present| certificate::is_distrusted(present, &published));
    let signer = Signer { identity, replaces_other_issuers: has_reached_brokers || is_locked_out };
    let signed =
        certificate::determine(user, authority, &signer, present, now).map_err(|error| refuse(&error.to_string()))?;
    let awaits_trust =
        !has_reached_brokers && has_new_key(&signing) && !has_other_issuer(&signed.identity, &signer.identity);
    Ok((signed, awaits_trust))
}
