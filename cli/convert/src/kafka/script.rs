// SPDX-License-Identifier: Apache-2.0
//! Builds the shell commands that create Secrets and set quotas. The names in them come from the source cluster, so
//! [`Command`] quotes them.

use odradek_admin::Command;
use odradek_admin::quota::{QuotaChange, QuotaEntity};

/// Key of the password in its Secret.
pub(super) const PASSWORD_KEY: &str = "password";

/// The command that creates a Secret with the content of a file.
pub(super) fn create_secret(name: &str, namespace: Option<&str>, file: &str) -> String {
    let command = Command::new("create secret generic").argument(name).options("--namespace", namespace);
    command.option("--from-file", format!("{PASSWORD_KEY}={file}")).to_string().replacen("odradek", "kubectl", 1)
}

/// The command that sets a quota.
pub(super) fn set_quota(entity: &[QuotaEntity], limit: &str, value: f64) -> String {
    let set = [(limit.to_owned(), value.to_string())].into();
    QuotaChange { entity: entity.to_vec(), set, unset: Vec::new() }.command().to_string()
}
