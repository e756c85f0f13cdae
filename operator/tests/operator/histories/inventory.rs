// SPDX-License-Identifier: Apache-2.0
//! Reads and writes Kafka as an administrator, on the listener without a login.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use odradek_client::{Client, ClientConfig, NewTopic};
use odradek_harness::program;
use odradek_model::{TopicId, TopicName};
use odradek_wire::messages::ConfigSource;

use super::features::Feature;
use super::resources::{
    GROUP_SETTING, Kind, LINES, MANUAL, Namespace, Namespaces, ROOT, TOPIC_SETTING, is_member_name,
};

pub(super) const ROOT_PASSWORD: &str = "chosen-by-hand";
/// The value of the setting of the topic and of the group [`MANUAL`].
pub(super) const MANUAL_VALUE: &str = "59000";

/// A topic, or a group with settings.
#[derive(Default)]
pub(super) struct KafkaObject {
    /// Empty for a group.
    pub(super) id: String,
    pub(super) partitions: usize,
    /// The value of [`TOPIC_SETTING`] or [`GROUP_SETTING`].
    pub(super) setting: String,
    /// The names of the settings that were set on a topic. Empty for a group.
    pub(super) overrides: Vec<String>,
}

/// What the broker of a Cluster stores.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) objects: BTreeMap<(Kind, String), KafkaObject>,
    /// The names with a password or an ACL, without `CN=`.
    pub(super) accounts: BTreeSet<String>,
    /// The account and the resource name of each ACL; `None` if the broker does not check ACLs.
    pub(super) acls: Option<Vec<(String, String)>>,
}

impl Inventory {
    pub(super) async fn read(namespaces: &Namespaces, cluster: Namespace) -> Result<Self> {
        let (mut client, mut objects) = (connect(namespaces, cluster).await?, BTreeMap::new());
        for topic in client.metadata(None).await?.topics {
            let (id, partitions) = (TopicId(topic.topic_id).to_string(), topic.partitions.len());
            let name = topic.name.context("a topic without a name")?.to_string();
            objects.insert((Kind::Topic, name), KafkaObject { id, partitions, ..KafkaObject::default() });
        }
        for group in client.groups_with_settings().await? {
            objects.insert((Kind::Group, group), KafkaObject::default());
        }
        for ((kind, name), object) in objects.iter_mut().filter(|((_, name), _)| is_member_name(name) || name == MANUAL)
        {
            let configs = match kind {
                Kind::Topic => client.topic_settings(&TopicName::new(name)?).await?,
                _ => client.group_settings(name).await?,
            };
            let overrides = configs.iter().filter(|config| config.config_source == i8::from(ConfigSource::Topic));
            object.overrides = overrides.map(|config| config.name.to_string()).collect();
            let config = configs.into_iter().find(|config| [TOPIC_SETTING, GROUP_SETTING].contains(&&*config.name));
            object.setting = config.and_then(|config| config.value).unwrap_or_default().to_string();
        }
        let account = |principal: &str| principal.trim_start_matches("User:").trim_start_matches("CN=").to_owned();
        let acls: Option<Vec<_>> = (client.acls().await.ok())
            .map(|acls| acls.iter().map(|acl| (account(&acl.principal), acl.resource_name.to_string())).collect());
        let mut accounts: BTreeSet<String> = client.users().await?.into_keys().collect();
        accounts.extend(acls.iter().flatten().map(|(account, _)| account.clone()));
        Ok(Self { objects, accounts, acls })
    }

    pub(super) fn get(&self, kind: Kind, name: &str) -> Option<&KafkaObject> {
        self.objects.get(&(kind, name.to_owned()))
    }
}

fn address(namespaces: &Namespaces, cluster: Namespace) -> String {
    format!("{}:9092", namespaces.address(cluster, 0))
}

pub(super) async fn connect(namespaces: &Namespaces, cluster: Namespace) -> Result<Client> {
    Ok(Client::connect(ClientConfig::plaintext(vec![address(namespaces, cluster)])).await?)
}

/// Creates a topic, a group and a super user that no resource manages.
pub(super) async fn create_by_hand(namespaces: &Namespaces) -> Result<()> {
    let mut client = connect(namespaces, Namespace::Home).await?;
    let mut topics = vec![(MANUAL, vec![(TOPIC_SETTING.to_owned(), MANUAL_VALUE.to_owned())])];
    topics.extend(namespaces.has(Feature::Worker).then_some((LINES, Vec::new())));
    for (name, settings) in topics {
        let topic = NewTopic { name: TopicName::new(name)?, partitions: Some(1), replicas: None, settings };
        client.create_topic(&topic, false).await?;
    }
    client.change_group_settings(MANUAL, &[(GROUP_SETTING.into(), Some(MANUAL_VALUE.into()))], false).await?;
    run_command(namespaces, &["user", "create", ROOT], ROOT_PASSWORD.into()).await.map(drop)
}

/// Runs a command of `odradek` against the first Cluster, with one line of input. Returns its output.
pub(super) async fn run_command(namespaces: &Namespaces, arguments: &[&str], line: String) -> Result<String> {
    run_command_at(&address(namespaces, Namespace::Home), arguments, line).await
}

/// The same against any broker.
pub(super) async fn run_command_at(address: &str, arguments: &[&str], line: String) -> Result<String> {
    let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
    command.args(arguments).args(["--bootstrap-server", address]);
    tokio::task::spawn_blocking(move || {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        writeln!(child.stdin.take().unwrap(), "{line}")?;
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    })
    .await?
}
