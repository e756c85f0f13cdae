// SPDX-License-Identifier: Apache-2.0
//! Reconciles a User: determines its password or certificate, compares the user with Kafka, applies the changes, and
//! writes the files for clients.
//!
//! The operator takes the same steps, but writes a Secret instead of files.
use anyhow::Context as _;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::User;
use odradek_crds::user::AuthenticationType;
use odradek_plan::cluster::certificates::authority_identity;
use odradek_plan::cluster::reference::ReferencedCluster;
use odradek_plan::kafka::wire::WireKafka;
use odradek_plan::user::certificate::{self, Signer, UserCertificate};
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::credential::{self, Credential, Entropy};
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::validate::ValidatedUser;
use odradek_plan::user::{self, plan, secret};

use super::desired::chosen_password;
use crate::client_files::with_absolute_paths;
use crate::dev::files::resources::Resources;
use crate::dev::files::secrets::SecretFolder;

/// What the reconciliation of a User needs.
pub(super) struct UserContext<'a> {
    pub(super) kafka: &'a WireKafka,
    /// The files, for the Secrets with passwords that the user has chosen.
    pub(super) resources: &'a Resources,
    /// The Secrets of the Cluster.
    pub(super) certificates: &'a SecretFolder,
    /// The Secrets of Users.
    pub(super) users: &'a SecretFolder,
}

/// Brings brokers and files in line with the spec. Adds a line for what has changed in Kafka. An error is an outcome
/// too.
pub(super) async fn reconcile(
    user: &User,
    valid: &ValidatedUser,
    cluster: &ReferencedCluster,
    context: &UserContext<'_>,
    changes: &mut Vec<String>,
) -> Result<UserOutcome, UserOutcome> {
    let desired = &valid.desired;
    let name = user.metadata.name.as_deref().unwrap_or_default();
    let present = context.users.read(name).map_err(unusable)?;
    let (mut credential, mut signed) = (None, None);
    match user.spec.authentication.type_ {
        AuthenticationType::OAuth | AuthenticationType::ServiceAccount => {}
        AuthenticationType::Tls => signed = Some(sign(user, cluster, present.as_ref(), context)?),
        AuthenticationType::ScramSha256 | AuthenticationType::ScramSha512 => {
            credential = Some(password(user, present.as_ref(), context)?);
        }
    }
    let (view, note) = user::reconcile::apply(valid, credential.as_ref(), context.kafka).await?;
    changes.extend(note);
    let mut obstacles: Vec<_> =
        plan::no_authorization(desired, cluster.has_authorization && view.acls.is_some()).into_iter().collect();
    let (proof, annotations) = match (&credential, &signed) {
        (Some(credential), _) => {
            let mechanism = desired.mechanism.expect("a user with a password has a mechanism");
            (Proof::Password(&credential.password, mechanism), credential.annotations())
        }
        (None, Some(signed)) => (Proof::Certificate(&signed.identity), signed.annotations()),
        (None, None) => {
            context.users.delete(name).map_err(unusable)?;
            return Ok(UserOutcome::Managed {
                secret: None,
                config_map: None,
                certificate_expires_at: None,
                obstacles,
                is_limited: false,
            });
        }
    };
    let listener = client_files::listener(&proof, &cluster.listeners);
    if listener.is_none() {
        obstacles.push(plan::no_listener(&proof));
    }
    let mut files = client_files::files(&Login { username: &desired.name, proof }, listener);
    if let Some(settings) = files.get_mut("librdkafka.conf") {
        *settings = with_absolute_paths(settings, &context.users.path(name));
    }
    let secret = secret::build(user, annotations, &files, present.as_ref(), &random().map_err(unusable)?);
    let secret = secret.context("cannot build the key store").map_err(unusable)?;
    context.users.write(&secret).map_err(unusable)?;
    let certificate_expires_at = signed.map(|signed| signed.expires_at);
    Ok(UserOutcome::Managed {
        secret: Some(name.to_owned()),
        config_map: None,
        certificate_expires_at,
        obstacles,
        is_limited: false,
    })
}

fn password(user: &User, present: Option<&Secret>, context: &UserContext<'_>) -> Result<Credential, UserOutcome> {
    let chosen = chosen_password(user, context.resources).transpose();
    let chosen = chosen.map_err(|(reason, message)| UserOutcome::Rejected { reason, message })?;
    let entropy = Entropy { password: random().map_err(unusable)?, salt: random().map_err(unusable)? };
    Ok(credential::determine(user, chosen, present, &entropy))
}

fn sign(
    user: &User,
    cluster: &ReferencedCluster,
    present: Option<&Secret>,
    context: &UserContext<'_>,
) -> Result<UserCertificate, UserOutcome> {
    let authority = &cluster.clients_authority;
    let signing = context.certificates.read(&authority.secret).map_err(unusable)?;
    let identity = signing.as_ref().and_then(authority_identity).context("the clients CA is missing");
    // The brokers have read it at their start.
    let signer = Signer { identity: identity.map_err(unusable)?, replaces_other_issuers: true };
    let signed = certificate::determine(user, authority, &signer, present, Timestamp::now());
    signed.map_err(|error| unusable(error.into()))
}

fn random() -> anyhow::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).context("the system has no random numbers")?;
    Ok(bytes)
}

/// The outcome if a file on this machine cannot be used.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unusable(error: anyhow::Error) -> UserOutcome {
    UserOutcome::Rejected { reason: "FilesNotUsable", message: format!("{error:#}") }
}
