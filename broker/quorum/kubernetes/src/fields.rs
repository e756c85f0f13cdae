// SPDX-License-Identifier: Apache-2.0
//! Reads the fields of a Lease object. Each is validated and bounded, and errors name the field.

use k8s_openapi::api::coordination::v1::Lease;
use odradek_model::{BrokerIncarnation, ClusterId};
use odradek_quorum::LeaseError;

/// The id of the cluster that the Lease belongs to.
pub const CLUSTER_ID_ANNOTATION: &str = "odradek.dev/cluster-id";
/// The sequence; each write of the Lease raises it by one.
pub const SEQUENCE_ANNOTATION: &str = "odradek.dev/sequence";
/// The voters of the metadata quorum, separated by commas.
pub const VOTERS_ANNOTATION: &str = "odradek.dev/voters";
/// The commit point of the metadata log, as `<controller epoch>:<end offset>`. Optional.
pub(crate) const COMMITTED_ANNOTATION: &str = "odradek.dev/committed";
/// The uid of the pod that holds a broker Lease.
pub const POD_UID_ANNOTATION: &str = "odradek.dev/pod-uid";
/// The id of the data folder of the broker that holds a broker Lease, as in the voters.
pub const DIRECTORY_ID_ANNOTATION: &str = "odradek.dev/directory-id";

/// The longest accepted text of a field. Five voters of 33 characters and four commas are 169; uids and
/// versions have fewer than 64 characters, a holder at most 75.
const MAX_TEXT_LENGTH: usize = 256;

/// An error that names the field.
pub(crate) fn malformed(field: &str, what: impl std::fmt::Display) -> LeaseError {
    LeaseError::Malformed(format!("{field}: {what}"))
}

fn bounded<'a>(field: &str, text: Option<&'a String>) -> Result<&'a str, LeaseError> {
    let text = text.ok_or_else(|| malformed(field, "missing"))?;
    if text.len() > MAX_TEXT_LENGTH {
        return Err(malformed(field, format!("{} bytes, more than {MAX_TEXT_LENGTH}", text.len())));
    }
    Ok(text)
}

fn annotation_field(name: &str) -> String {
    format!("metadata.annotations[{name}]")
}

/// The text of a required annotation.
pub(crate) fn annotation<'a>(lease: &'a Lease, name: &str) -> Result<&'a str, LeaseError> {
    bounded(&annotation_field(name), lease.metadata.annotations.as_ref().and_then(|all| all.get(name)))
}

/// An error that names an annotation.
pub(crate) fn malformed_annotation(name: &str, what: impl std::fmt::Display) -> LeaseError {
    malformed(&annotation_field(name), what)
}

/// The object's uid and resourceVersion.
pub(crate) fn identity(lease: &Lease) -> Result<(&str, &str), LeaseError> {
    let present = |field, text| match bounded(field, text)? {
        "" => Err(malformed(field, "empty")),
        text => Ok(text),
    };
    Ok((
        present("metadata.uid", lease.metadata.uid.as_ref())?,
        present("metadata.resourceVersion", lease.metadata.resource_version.as_ref())?,
    ))
}

/// Returns an error if the Lease belongs to another cluster, or to none.
pub(crate) fn check_cluster(lease: &Lease, cluster_id: &ClusterId) -> Result<(), LeaseError> {
    let found = annotation(lease, CLUSTER_ID_ANNOTATION)?;
    if found == cluster_id.as_str() {
        return Ok(());
    }
    Err(malformed_annotation(CLUSTER_ID_ANNOTATION, format!("{found:?}, but this is cluster {cluster_id}")))
}

/// The holder; `None` if the Lease was never held, or is released.
pub(crate) fn holder(lease: &Lease) -> Result<Option<BrokerIncarnation>, LeaseError> {
    const FIELD: &str = "spec.holderIdentity";
    let Some(text) = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_ref()) else { return Ok(None) };
    match bounded(FIELD, Some(text))? {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|error| malformed(FIELD, error)),
    }
}

/// Parses a number without sign and leading zeros.
pub(crate) fn number(text: &str) -> Option<i64> {
    let number: i64 = text.parse().ok()?;
    (number >= 0 && number.to_string() == text).then_some(number)
}
