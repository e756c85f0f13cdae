// SPDX-License-Identifier: Apache-2.0
//! Converts the controller Lease object to a view, and applies a change to it. Pure.

use std::collections::BTreeSet;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use odradek_model::{ClusterId, ControllerEpoch, LogPosition, Voter};
use odradek_quorum::{LeaseChange, LeaseError, LeaseView};

use crate::fields::{
    CLUSTER_ID_ANNOTATION, COMMITTED_ANNOTATION, SEQUENCE_ANNOTATION, VOTERS_ANNOTATION, annotation, check_cluster,
    holder, identity, malformed, malformed_annotation, number,
};
use crate::settings::LeaseSettings;

/// The most voters of a metadata quorum.
const MAX_VOTERS: usize = 5;
const TRANSITIONS: &str = "spec.leaseTransitions";

/// The controller Lease of a new cluster, as the operator creates it before the first volume
/// (`operator/plan/src/cluster/lease.rs`): epoch 0, no holder, no voters. For tests.
pub fn initial_controller_lease(name: &str, cluster_id: &ClusterId) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            annotations: Some(
                [(CLUSTER_ID_ANNOTATION, cluster_id.as_str()), (SEQUENCE_ANNOTATION, "0"), (VOTERS_ANNOTATION, "")]
                    .map(|(name, text)| (name.to_owned(), text.to_owned()))
                    .into(),
            ),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec { lease_transitions: Some(0), ..LeaseSpec::default() }),
    }
}

/// Parses the object.
pub(crate) fn view(lease: &Lease, cluster_id: &ClusterId) -> Result<LeaseView, LeaseError> {
    let (uid, version) = identity(lease)?;
    check_cluster(lease, cluster_id)?;
    let spec = lease.spec.as_ref().ok_or_else(|| malformed("spec", "missing"))?;
    if spec.strategy.is_some() {
        return Err(malformed("spec.strategy", "set, but then Kubernetes chooses the holder"));
    }
    let epoch = spec.lease_transitions.ok_or_else(|| malformed(TRANSITIONS, "missing"))?;
    if epoch < 0 {
        return Err(malformed(TRANSITIONS, format!("{epoch} is negative")));
    }
    let sequence = number(annotation(lease, SEQUENCE_ANNOTATION)?)
        .ok_or_else(|| malformed_annotation(SEQUENCE_ANNOTATION, "not a number of 0 or more"))?;
    Ok(LeaseView {
        uid: uid.to_owned(),
        epoch: ControllerEpoch::from(epoch),
        sequence,
        holder: holder(lease)?,
        voters: voters(annotation(lease, VOTERS_ANNOTATION)?)?,
        committed: committed(lease).unwrap_or_default(),
        cluster_id: cluster_id.clone(),
        version: version.to_owned(),
    })
}

/// `None` if the annotation is missing or malformed. Elections work without it, and the next controller writes it again.
fn committed(lease: &Lease) -> Option<LogPosition> {
    let (epoch, end) = annotation(lease, COMMITTED_ANNOTATION).ok()?.split_once(':')?;
    Some(LogPosition { epoch: number(epoch)?, end: number(end)? })
}

fn voters(text: &str) -> Result<Vec<Voter>, LeaseError> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let wrong = |what: String| malformed_annotation(VOTERS_ANNOTATION, what);
    let mut voters = Vec::with_capacity(MAX_VOTERS);
    for part in text.split(',') {
        if voters.len() == MAX_VOTERS {
            return Err(wrong(format!("more than {MAX_VOTERS} voters")));
        }
        voters.push(part.parse::<Voter>().map_err(|error| wrong(error.to_string()))?);
    }
    let brokers: BTreeSet<_> = voters.iter().map(|voter| voter.broker_id).collect();
    if brokers.len() != voters.len() {
        return Err(wrong("a broker is listed twice".to_owned()));
    }
    Ok(voters)
}

/// Applies the change to the object. Fields of other clients stay.
pub(crate) fn change(
    mut object: Lease,
    sequence: i64,
    change: &LeaseChange,
    cluster_id: &ClusterId,
    settings: &LeaseSettings,
    now: &MicroTime,
) -> Result<Lease, LeaseError> {
    let epoch = i32::try_from(change.epoch)
        .map_err(|_| malformed(TRANSITIONS, format!("epoch {} is too large", change.epoch)))?;
    assert!(change.voters.len() <= MAX_VOTERS, "{} voters", change.voters.len());
    let voters: Vec<_> = change.voters.iter().map(Voter::to_string).collect();
    let annotations = object.metadata.annotations.get_or_insert_default();
    for (name, text) in [
        (CLUSTER_ID_ANNOTATION, cluster_id.as_str().to_owned()),
        (SEQUENCE_ANNOTATION, sequence.to_string()),
        (VOTERS_ANNOTATION, voters.join(",")),
    ] {
        annotations.insert(name.to_owned(), text);
    }
    if change.committed == LogPosition::default() {
        annotations.remove(COMMITTED_ANNOTATION);
    } else {
        let LogPosition { epoch, end } = change.committed;
        annotations.insert(COMMITTED_ANNOTATION.to_owned(), format!("{epoch}:{end}"));
    }
    let spec = object.spec.get_or_insert_default();
    let identity = change.holder.as_ref().map(ToString::to_string);
    if spec.holder_identity != identity || spec.lease_transitions != Some(epoch) {
        spec.acquire_time = identity.as_ref().map(|_| now.clone());
    }
    spec.holder_identity = identity;
    spec.lease_transitions = Some(epoch);
    spec.lease_duration_seconds = Some(settings.duration_seconds());
    spec.renew_time = Some(now.clone());
    Ok(object)
}

#[cfg(test)]
mod tests;
