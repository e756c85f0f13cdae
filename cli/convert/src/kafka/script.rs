// SPDX-License-Identifier: Apache-2.0
//! Builds the shell commands that create Secrets and set quotas. The names in them come from the source cluster, so
//! [`Command`] quotes them.

use odradek_admin::Command;
use odradek_admin::quota::QuotaEntity;

/// Key of the password in its Secret.
pub(super) const PASSWORD_KEY: &str = "password";

/// Kafka's tool for quotas, with the cluster and the account in the variables that `odradek` reads.
const KAFKA_CONFIGS: &str = "kafka-configs.sh --bootstrap-server \"$ODRADEK_BOOTSTRAP_SERVER\" \
                             --command-config \"${ODRADEK_COMMAND_CONFIG:-/dev/null}\"";

/// The command that creates a Secret with the content of a file.
pub(super) fn create_secret(name: &str, namespace: Option<&str>, file: &str) -> String {
    let command = Command::new("create secret generic").argument(name).options("--namespace", namespace);
    with_program("kubectl", &command.option("--from-file", format!("{PASSWORD_KEY}={file}")))
}

/// The command that sets a quota.
pub(super) fn set_quota(entity: &[QuotaEntity], limit: &str, value: f64) -> String {
    let mut command = Command::new("--alter");
    for QuotaEntity { kind, name } in entity {
        let entity_type = if kind == "client-id" { "clients".to_owned() } else { format!("{kind}s") };
        command = command.option("--entity-type", entity_type);
        command = match name {
            Some(name) => command.option("--entity-name", name),
            None => command.flag("--entity-default"),
        };
    }
    with_program(KAFKA_CONFIGS, &command.option("--add-config", format!("{limit}={value}")))
}

/// The command with another program than `odradek`.
fn with_program(program: &str, command: &Command) -> String {
    command.to_string().replacen("odradek", program, 1)
}
