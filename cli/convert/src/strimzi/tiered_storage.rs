// SPDX-License-Identifier: Apache-2.0
//! Converts `spec.kafka.tieredStorage` if it configures Aiven's plugin for S3, Google Cloud Storage or Azure.
//!
//! The plugin's settings may contain credentials, so no finding quotes a value.

use std::net::Ipv4Addr;

use odradek_crds::Kind;
use serde_json::{Value, json};

use super::context::Context;
use super::field::Field;
use crate::{Severity, schema};

const PLUGIN: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";

const PATH_STYLE: &str = "storage.s3.path.style.access.enabled";

/// Beginnings of the settings that only tune the plugin.
const TUNING: &str = "chunk. fetch. metrics. custom.metadata. key.prefix.mask storage.s3.multipart. \
    storage.s3.api.call. storage.aws.checksum. storage.gcs.resumable. storage.gcs.credentials.default storage.azure.upload.";

/// A store of the plugin, with the names of its settings.
struct Backend {
    class: &'static str,
    scheme: &'static str,
    bucket: &'static str,
    endpoint: &'static str,
    /// The settings with credentials, separated by spaces.
    credentials: &'static str,
    /// The keys that the Secret with the credentials needs.
    secret_keys: &'static str,
}

static BACKENDS: [Backend; 3] = [
    Backend {
        class: "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
        scheme: "s3",
        bucket: "storage.s3.bucket.name",
        endpoint: "storage.s3.endpoint.url",
        credentials: "storage.aws.access.key.id storage.aws.secret.access.key storage.aws.session.token \
            storage.aws.credentials.file",
        secret_keys: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    },
    Backend {
        class: "io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage",
        scheme: "gs",
        bucket: "storage.gcs.bucket.name",
        endpoint: "storage.gcs.endpoint.url",
        credentials: "storage.gcs.credentials.json storage.gcs.credentials.path",
        secret_keys: "GOOGLE_SERVICE_ACCOUNT_KEY",
    },
    Backend {
        class: "io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage",
        scheme: "az",
        bucket: "storage.azure.container.name",
        endpoint: "storage.azure.endpoint.url",
        credentials: "storage.azure.account.key storage.azure.sas.token storage.azure.connection.string",
        secret_keys: "AZURE_STORAGE_ACCOUNT_NAME, and AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN",
    },
];

/// `spec.bucket`; null if the `Kafka` has none, or after a finding.
pub(super) fn convert(context: &Context<'_>, given: &Field<'_>) -> Value {
    let manager = given.get("remoteStorageManager");
    let config = manager.get("config");
    let is_known = given.get("type").text() == Some("custom") && manager.get("className").text() == Some(PLUGIN);
    let class = config.get("storage.backend.class").text();
    let Some(backend) = BACKENDS.iter().find(|backend| is_known && class == Some(backend.class)) else {
        given
            .lose("only Aiven's plugin for S3, Google Cloud Storage or Azure is converted; write spec.bucket yourself");
        return Value::Null;
    };
    if config.entries().iter().any(|(name, field)| asks_for_encryption(name, field.peek())) {
        let message = "left out, since the brokers do not encrypt objects; write spec.bucket yourself, and set its \
                       kmsKeyId or let the bucket encrypt objects by default";
        given.report(Severity::Security, message);
        return Value::Null;
    }
    config.get("encryption.enabled").accept();
    let Some(mut new) = location(backend, &config) else {
        given.lose(
            "not converted, since the bucket, prefix, region, endpoint or path style is invalid or contains a variable; \
             write spec.bucket yourself",
        );
        return Value::Null;
    };
    let message = "the new brokers cannot read the plugin's objects, so copy old records with MirrorMaker; check \
                   spec.bucket.url, which cannot change later";
    given.remark(Severity::Note, message);
    manager.get("classPath").note("not needed, since the brokers run no plugin");
    new["credentialsSecret"] = json!(credentials_secret(context, backend, &config));
    for (name, field) in config.entries().into_iter().filter(|(_, field)| !field.unused().is_empty()) {
        if TUNING.split_whitespace().any(|start| name.starts_with(start)) {
            field.note("not needed, since the brokers run no plugin");
        } else {
            field.refuse("spec.bucket has no such option; check whether you depend on it");
        }
    }
    new
}

/// Whether a setting makes the plugin encrypt objects, or ask the store to do so.
fn asks_for_encryption(name: &str, value: &Value) -> bool {
    let is_off = *value == false || *value == "false";
    !is_off && (name == "encryption.enabled" || name.split('.').any(|word| word == "sse"))
}

/// The fields that say where the objects go. They are converted only as a whole: without its endpoint, the name of a bucket
/// could belong to a stranger in the public cloud.
fn location(backend: &Backend, config: &Field<'_>) -> Option<Value> {
    // A missing setting is empty, and a setting of another type fails the conversion.
    let text = |name: &str| {
        let field = config.get(name);
        if field.exists() { field.text().map(str::to_owned) } else { Some(String::new()) }
    };
    // A prefix of our own lets the user delete the plugin's objects after the move.
    let url = format!("{}://{}/{}odradek", backend.scheme, text(backend.bucket)?, text("key.prefix")?);
    let (mut endpoint, account) = (text(backend.endpoint)?, text("storage.azure.account.name")?);
    if backend.scheme == "az" && endpoint.is_empty() && !account.is_empty() {
        endpoint = format!("https://{account}.blob.core.windows.net");
    }
    let is_hosted = backend.scheme == "s3" && is_virtual_hosted(config, &text(backend.bucket)?, &endpoint)?;
    let style = if is_hosted { "virtual-hosted".to_owned() } else { String::new() };
    let fields =
        [("url", url), ("endpoint", endpoint), ("region", text("storage.s3.region")?), ("addressingStyle", style)];
    let new: Value = fields.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    schema::accepts(Kind::Cluster, "bucket", &new).then_some(new)
}

/// Whether the brokers have to name the bucket in the host name, as the plugin did; `None` if its setting is invalid.
///
/// Unless the setting forces the path style, Amazon's SDK uses the host name wherever the bucket can be a part of one.
fn is_virtual_hosted(config: &Field<'_>, bucket: &str, endpoint: &str) -> Option<bool> {
    let setting = config.get(PATH_STYLE);
    let uses_path = if setting.exists() {
        setting.flag().or_else(|| setting.text()?.trim().to_ascii_lowercase().parse::<bool>().ok())?
    } else {
        // Amazon's own servers accept both styles.
        endpoint.is_empty()
    };
    let host = endpoint.split_once("://").and_then(|(_, rest)| rest.split([':', '/']).next()).unwrap_or_default();
    let is_address = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
    // A certificate for `*.HOST` does not cover a bucket with a dot.
    let allows_dots = endpoint.starts_with("http://");
    let fits_host = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-') || (allows_dots && byte == b'.');
    Some(!uses_path && !is_address && bucket.bytes().all(fits_host))
}

/// The name of the Secret that the user has to create; `None` if the settings contain no credentials.
fn credentials_secret(context: &Context<'_>, backend: &Backend, config: &Field<'_>) -> Option<String> {
    if !backend.credentials.split_whitespace().any(|name| config.get(name).exists()) {
        let message = "contains no credentials, so the brokers use workload identity; if the old brokers have credentials in \
                       their environment, set spec.bucket.credentialsSecret";
        config.remark(Severity::Note, message);
        return None;
    }
    let name = context.secret_name(&format!("{}-bucket", context.cluster));
    let message = format!("not copied; create Secret {name} with {}", backend.secret_keys);
    config.report_each(backend.credentials, Severity::Lost, &message);
    Some(name)
}
