// SPDX-License-Identifier: Apache-2.0
//! `odradek convert --from-bootstrap`: reads topics, users, ACLs and quotas of a running cluster. Changes nothing.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use odradek_admin::settings::{self, Setting};
use odradek_admin::{Error, acl, broker, quota, topic, topic_name, user};
use odradek_client::{ClientConfig, Tls};
use odradek_convert::Conversion;
use odradek_convert::kafka::{self, Connection, Options, Source, SourceTopic};
use odradek_convert::resource::Target;

use crate::connection::{self, BOOTSTRAP_VARIABLE, retry};

#[derive(Debug, Args)]
#[group(id = "bootstrap", conflicts_with_all = ["paths", "new_credentials"])]
pub(super) struct Arguments {
    /// Read the topics, SCRAM users, ACLs and quotas of a running Kafka cluster, instead of Strimzi's resources.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = connection::parse_address)]
    pub(super) from_bootstrap: Vec<String>,
    /// File with the TLS and SASL settings of Kafka's Java client. The account needs Describe and DescribeConfigs on
    /// the cluster and on all topics.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath, requires = "from_bootstrap")]
    command_config: Option<PathBuf>,
    /// Directory with the passwords to keep. Each file is named after a user and contains the password without a
    /// trailing newline. Users without a file get new passwords.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath, requires = "from_bootstrap")]
    passwords: Option<PathBuf>,
}

/// Converts the cluster of `--from-bootstrap`.
pub(super) async fn convert(arguments: &Arguments, target: Target) -> Result<Conversion> {
    let password_files = arguments.passwords.as_deref().map(password_files).transpose()?.unwrap_or_default();
    let config = match &arguments.command_config {
        Some(path) => connection::read_config_for(path, &arguments.from_bootstrap)?,
        None => ClientConfig::plaintext(arguments.from_bootstrap.clone()),
    };
    let source = read(config).await.map_err(|error| match error {
        // The usual advice names an option that this command does not have.
        Error::Client(error @ odradek_client::Error::Unreachable { .. }) => {
            anyhow!("{error}; check --from-bootstrap, and that this machine reaches all brokers")
        }
        error => error.into(),
    })?;
    Ok(kafka::convert(&source, &Options { target, password_files }))
}

/// The script of `--output access`. It has no default address, which could be that of the old cluster.
pub(super) fn access_script(conversion: &Conversion) -> String {
    let commands = conversion.access_commands.join("\n");
    format!("#!/usr/bin/env bash\nset -eu\n: \"${{{BOOTSTRAP_VARIABLE}:?set it to the new cluster}}\"\n{commands}\n")
}

/// The paths of the files in a folder, by their names. Their content is never read.
fn password_files(folder: &Path) -> Result<BTreeMap<String, String>> {
    let context = || format!("--passwords: cannot read the folder {}", folder.display());
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(folder).with_context(context)? {
        let entry = entry.with_context(context)?;
        files.insert(entry.file_name().to_string_lossy().into_owned(), entry.path().display().to_string());
    }
    Ok(files)
}

async fn read(config: ClientConfig) -> Result<Source, Error> {
    let mut connection = Connection {
        bootstrap: config.bootstrap.clone(),
        tls: config.tls.is_some(),
        has_certificate: config.tls.as_ref().is_some_and(Tls::has_identity),
        mechanism: config.sasl.as_ref().map(|sasl| sasl.mechanism().to_owned()),
        fetch_version: 0,
    };
    let client = &mut retry::connect(config, retry::CONNECT_TIMEOUT).await?;
    let mut topics = Vec::new();
    for listed in topic::list(client, false).await? {
        let settings = match settings::topic_settings(client, &topic_name(&listed.name)?).await {
            // The topic was deleted meanwhile.
            Err(error) if error.is_not_found() => continue,
            described => unless_denied(described)?.map(own_settings),
        };
        topics.push(SourceTopic { listed, settings });
    }
    let brokers: Vec<i32> = client.brokers().collect();
    let broker_settings = match brokers.first() {
        Some(id) => {
            let fetch = broker::apis(client, *id).await?.into_iter().find(|api| api.name == Some("Fetch"));
            connection.fetch_version = fetch.map_or(0, |api| api.max_version);
            unless_denied(settings::broker_settings(client, *id).await)?
        }
        None => None,
    };
    let (has_authorizer, acls) = match acl::list(client).await {
        Err(error) if error.is_unsupported() => (false, Some(Vec::new())),
        listed => (true, unless_denied(listed)?),
    };
    let users = unless_denied(user::list(client).await)?;
    let quotas = unless_denied(quota::list(client).await)?;
    let groups = match client.groups_with_settings().await.map_err(Error::from) {
        // The finding about the settings of brokers asks for the same permission.
        Err(error) if error.is_unsupported() || error.is_denied() => Vec::new(),
        listed => listed?,
    };
    let mut group_settings = BTreeMap::new();
    for group in groups {
        let settings = unless_denied(settings::group_settings(client, &group).await)?;
        group_settings.insert(group, settings.map(own_settings));
    }
    let metrics_subscriptions = match client.metrics_subscriptions().await.map_err(Error::from) {
        Err(error) if error.is_unsupported() || error.is_denied() => Vec::new(),
        listed => listed?,
    };
    Ok(Source {
        brokers: brokers.len(),
        broker_settings,
        group_settings,
        topics,
        users,
        has_authorizer,
        acls,
        quotas,
        metrics_subscriptions,
        connection: Some(connection),
    })
}

/// The settings that a topic or a group has itself.
fn own_settings(all: Vec<Setting>) -> BTreeMap<String, String> {
    let own = all.into_iter().filter(|setting| setting.changed);
    own.map(|setting| (setting.name, setting.value.unwrap_or_default())).collect()
}

/// `None` if the account lacks the right. Each other error ends the command, so that no part is missing unnoticed.
fn unless_denied<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_denied() => Ok(None),
        result => result.map(Some),
    }
}
