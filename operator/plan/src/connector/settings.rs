// SPDX-License-Identifier: Apache-2.0
//! Validates the spec of a Connector, and builds the settings that the workers get.

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::connect::{PluginStatus, SECRET_MISSING};
use odradek_crds::connector::{INVALID_CONFIG, UNKNOWN_CLASS};
use odradek_crds::{Connect, Connector, names};

use super::owner::{MARKER, marker};
use super::workers::{ObservedConnector, Settings};
use crate::cluster::settings::normalized;
use crate::conditions::MAX_MESSAGE_LENGTH;
use crate::failure::PhaseFailure;

const NAME: &str = "name";
const CLASS: &str = "connector.class";
const MAX_TASKS: &str = "tasks.max";
const VERSION: &str = "connector.plugin.version";
const SINK_GROUP: &str = "consumer.override.group.id";
/// Maximum size of a Connect's `status.clientSettings`, which each Connector copies up to 16 times. The operator writes less
/// than 1 kB there, so a larger value is forged.
const MAX_CLIENT_SETTINGS_BYTES: usize = 2048;

/// What determines a setting that `spec.config` must not have.
pub fn controlled_by(setting: &str) -> Option<&'static str> {
    match setting {
        NAME => Some("spec.connectorName"),
        CLASS => Some("spec.class"),
        MAX_TASKS => Some("spec.tasksMax"),
        VERSION => Some("spec.version"),
        MARKER => Some("the operator"),
        _ => None,
    }
}

/// The settings of the connector. `spec.config` overrides those for clients. `observed` is the existing connector.
///
/// # Errors
/// Fails if `spec.config` is invalid or contains a setting that the operator controls, the workers lack the class or
/// version, or the Connect has not reported the needed client settings yet.
pub fn build(
    resource: &Connector,
    connect: &Connect,
    plugins: &[PluginStatus],
    observed: Option<&ObservedConnector>,
) -> Result<Settings, PhaseFailure> {
    let (spec, name) = (&resource.spec, resource.connector_name());
    let given = normalized(&spec.config, |setting, value| match controlled_by(setting) {
        Some(source) => Err(format!("set by {source}; remove it")),
        None => Ok(value.to_owned()),
    });
    let given = given.map_err(|errors| stalled(INVALID_CONFIG, errors.join("; ")))?;
    let mut settings = Settings::from([
        (NAME.into(), name.into()),
        (CLASS.into(), spec.class.clone()),
        (MAX_TASKS.into(), spec.tasks_max.unwrap_or(1).to_string()),
        (MARKER.into(), marker(connect, name)),
    ]);
    settings.extend(spec.version.clone().map(|version| (VERSION.into(), version)));
    if find_plugin(resource, plugins)?.type_ == "sink" {
        let group = match observed.filter(|existing| !existing.is_source()) {
            // Another group has no offsets, so the sink would deliver all records again.
            Some(existing) => existing.setting(SINK_GROUP).map(str::to_owned),
            // Kafka's default, `connect-<name>`, would be the same group in all Connects of a cluster.
            None => Some(format!("{}.{name}", connect.group_id())),
        };
        settings.extend(group.map(|group| (SINK_GROUP.to_owned(), group)));
    }
    let of_clients = connect.status.as_ref().map(|status| &status.client_settings).filter(|all| {
        let bytes: usize = all.iter().map(|(setting, value)| setting.len() + value.len()).sum();
        (1..=MAX_CLIENT_SETTINGS_BYTES).contains(&bytes)
    });
    for prefix in &spec.client_prefixes {
        // A restored Connect has no status at first. Its running connectors must keep their settings.
        let of_clients = of_clients.ok_or_else(|| PhaseFailure {
            reason: "ConnectNotReady",
            message: format!("Connect {} has no status.clientSettings yet; see its conditions", connect.name_any()),
            stalled: false,
        })?;
        settings.extend(of_clients.iter().map(|(setting, value)| (format!("{prefix}{setting}"), value.clone())));
    }
    settings.extend(given);
    Ok(settings)
}

fn find_plugin<'a>(resource: &Connector, plugins: &'a [PluginStatus]) -> Result<&'a PluginStatus, PhaseFailure> {
    let (class, connect) = (resource.spec.class.as_str(), &resource.spec.connect_ref.name);
    // The aliases of Kafka's `PluginUtils`.
    let has_class = |plugin: &&PluginStatus| {
        let simple = plugin.class.rsplit(['.', '$']).next().unwrap_or_default();
        plugin.class == class || simple == class || simple.strip_suffix("Connector") == Some(class)
    };
    let Some(plugin) = plugins.iter().find(has_class) else {
        let mut classes: Vec<&str> = plugins.iter().map(|plugin| plugin.class.as_str()).collect();
        classes.dedup();
        let message = format!(
            "spec.class: the workers have no class {class}; add its plugin to spec.plugins of Connect {connect}, or use \
             one of {}",
            classes.join(", ")
        );
        return Err(stalled(UNKNOWN_CLASS, message));
    };
    let versions: Vec<&str> = plugins.iter().filter(has_class).filter_map(|plugin| plugin.version.as_deref()).collect();
    match resource.spec.version.as_deref() {
        // The workers check a range of versions (KIP-891).
        Some(version) if !version.starts_with(['[', '(']) && !versions.contains(&version) => {
            let message = format!(
                "spec.version: the workers have no version {version} of {class}; add it to spec.plugins of Connect \
                 {connect}, or use one of {}",
                versions.join(", ")
            );
            Err(stalled(UNKNOWN_CLASS, message))
        }
        _ => Ok(plugin),
    }
}

/// Checks the references to Secrets, since a worker takes one that it cannot resolve as the value. `secrets` are the
/// existing ones that the workers mount.
///
/// # Errors
/// Fails if a reference is malformed, or if its Secret is not mounted by the workers, does not exist or lacks the key.
pub fn check_references(resource: &Connector, connect: &Connect, secrets: &[Secret]) -> Result<(), PhaseFailure> {
    for (setting, value) in &resource.spec.config {
        for rest in value.as_str().unwrap_or_default().split("${secret:").skip(1) {
            check_reference(rest, connect, secrets)
                .map_err(|problem| stalled(SECRET_MISSING, format!("spec.config[{setting:?}]: {problem}")))?;
        }
    }
    Ok(())
}

/// `rest` follows `${secret:`.
fn check_reference(rest: &str, connect: &Connect, secrets: &[Secret]) -> Result<(), String> {
    let parts = rest.split_once('}').and_then(|(inner, _)| inner.strip_prefix("/secrets/")?.split_once(':'));
    let (name, key) = parts.ok_or("write a reference to a Secret as ${secret:/secrets/<name>:<key>}")?;
    let (name, connect_name) = (name.trim_end_matches('/'), connect.name_any());
    // This folder also has files that are in no Secret.
    if name == names::connect(&connect_name) {
        return Ok(());
    }
    if !connect.spec.secrets.iter().any(|listed| listed == name) {
        return Err(format!("the workers do not have Secret {name}; add it to spec.secrets of Connect {connect_name}"));
    }
    match secrets.iter().find(|secret| secret.name_any() == name) {
        None => Err(format!("Secret {name} does not exist; create it")),
        Some(secret) if secret.data.as_ref().is_some_and(|data| data.contains_key(key)) => Ok(()),
        Some(_) => Err(format!("Secret {name} has no key {key}; add the key, or correct the reference")),
    }
}

/// Cuts the message early: it may list all classes that the workers claim to have, once for each waiting Connector.
fn stalled(reason: &'static str, mut message: String) -> PhaseFailure {
    if message.len() > MAX_MESSAGE_LENGTH {
        message = message.chars().take(MAX_MESSAGE_LENGTH).collect();
    }
    PhaseFailure { reason, message, stalled: true }
}
