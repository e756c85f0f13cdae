// SPDX-License-Identifier: Apache-2.0
//! Moves running workers from one listener with a login to another.
//!
//! All workers mount the Secret of one User, and that Secret contains the address and the CA of one listener. If it
//! followed `spec.listener` at once, an evicted worker would combine its old protocol with the new address. The User
//! therefore stays on the former listener until all workers have left it, and the new pods get the address and the CA
//! from their own annotations.

use kube_core::ResourceExt;
use odradek_crds::{Cluster, Connect, User, names};

use super::account;
use super::rollout::Workers;
use super::validate::ValidatedConnect;
use crate::cluster::client_access;
use crate::failure::PhaseFailure;

/// Changes `valid` so that the `live` User keeps its listener while workers depend on it.
///
/// # Errors
/// Fails if the new listener needs other credentials, because a User has only one kind at a time.
pub fn keep_former_listener(
    valid: &mut ValidatedConnect,
    connect: &Connect,
    cluster: &Cluster,
    live: &User,
    workers: &Workers,
) -> Result<(), PhaseFailure> {
    let wanted = &valid.listener;
    let have_left = workers.revision().is_none_or(|present| present.listener == wanted.name || !present.has_user)
        && workers.pods.iter().all(|pod| workers.is_updated(pod) == Some(true));
    if valid.user.is_none() || have_left || !workers.are_protected(connect) {
        return Ok(());
    }
    let name = live.annotations().get(names::LISTENER_ANNOTATION).filter(|name| **name != wanted.name);
    // There is nothing to keep if the former listener is gone, or no longer accepts the User.
    let Some(former) = client_access::listeners(cluster).into_iter().find(|of| Some(&of.name) == name) else {
        return Ok(());
    };
    let user = account::user(connect, &former);
    if user.is_none_or(|user| user.spec.authentication.type_ != live.spec.authentication.type_) {
        return Ok(());
    }
    if former.authentication != wanted.authentication {
        let message = format!(
            "spec.listener: listeners {} and {} use different types of authentication, so the change would lock out \
             the running workers; set spec.replicas to 0 for this change, or accept the interruption with the \
             annotation {}=true",
            former.name,
            wanted.name,
            names::SKIP_DRY_RUN_ANNOTATION
        );
        return Err(PhaseFailure { reason: "AuthenticationDiffers", message, stalled: true });
    }
    if let Some(user) = &mut valid.user {
        user.annotations_mut().insert(names::LISTENER_ANNOTATION.to_owned(), former.name.clone());
    }
    valid.former_listener = Some(former);
    Ok(())
}
