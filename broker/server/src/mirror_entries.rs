// SPDX-License-Identifier: Apache-2.0
//! Reads the change of a mirror from a resource of IncrementalAlterConfigs, so that the handler and the audit log agree on it.
use odradek_security::mirror_request::MirrorRequest;
use odradek_wire::messages::{AlterConfigOp, AlterConfigsResource, AlterableConfig};

/// The validated change, or why it is invalid. The error contains no credential.
pub(crate) fn decode_mirror_request(resource: &AlterConfigsResource) -> Result<MirrorRequest, String> {
    let entries: Option<Vec<_>> = resource.configs.iter().map(name_and_value).collect();
    let entries = entries.ok_or("each entry for a mirror needs the operation SET and a value")?;
    MirrorRequest::from_entries(entries).map_err(|error| error.to_string())
}

fn name_and_value(entry: &AlterableConfig) -> Option<(&str, &str)> {
    let value = entry.value.as_deref().filter(|_| entry.config_operation == i8::from(AlterConfigOp::Set))?;
    Some((&entry.name, value))
}
