// SPDX-License-Identifier: Apache-2.0
//! Reads the `KAFKA_*` variables of the image `apache/kafka`, so that `odradek dev` can replace a single node of it.
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use odradek_assembly::config;
use odradek_model::{BROKER_SETTINGS, ClusterId, TopicSettings, UnusedSetting};

use super::files;
use super::ports::{ListenAddress, MAX_HOST_BYTES};

const PREFIX: &str = "KAFKA_";
const CLUSTER_ID: &str = "CLUSTER_ID";
const LISTENERS: &str = "KAFKA_LISTENERS";
const ADVERTISED: &str = "KAFKA_ADVERTISED_LISTENERS";
/// The limit of [`ClusterId`].
const MAX_CLUSTER_ID_LENGTH: usize = 64;

/// The variables that are not used yet. Has no `Debug`, since they can have passwords.
pub(super) struct Environment(BTreeMap<String, String>);

/// The only broker.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) cluster_id: Option<ClusterId>,
    /// Not empty.
    pub(super) listeners: Vec<Listener>,
    pub(super) data_dir: Option<PathBuf>,
}

impl Node {
    /// Testcontainers and scripts wait for one of these three messages of Kafka's log. The last is from Kafka with ZooKeeper.
    pub(super) fn ready_line(&self) -> String {
        format!("Kafka Server started (Transitioning from RECOVERY to RUNNING; [KafkaServer id={}] started)", self.id)
    }
}

#[derive(Debug)]
pub(super) struct Listener {
    /// In lower case, so that it differs from that of the private listener.
    pub(super) name: String,
    pub(super) address: ListenAddress,
    /// Port 0 stands for the bound port.
    pub(super) advertised: (String, u16),
}

impl Environment {
    /// An empty variable is like a missing one.
    pub(super) fn of_process() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().trim().to_owned();
        let all = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        Self(
            all.filter(|(name, value)| (name.starts_with(PREFIX) || name == CLUSTER_ID) && !value.is_empty()).collect(),
        )
    }

    /// Takes the broker settings from the variables. Skips a setting if `overrides` sets it, in the same unit or another.
    pub(super) fn take_settings(&mut self, overrides: &[(String, String)]) -> Result<Vec<(String, String)>> {
        let is_set = |name: &str| overrides.iter().any(|(set, _)| set == name);
        let topic_defaults = TopicSettings::descriptions()
            .iter()
            .filter(|topic| !topic.broker_settings.iter().any(|synonym| is_set(synonym.name)))
            .flat_map(|topic| topic.broker_settings);
        let names =
            BROKER_SETTINGS.iter().map(|setting| setting.name).chain(topic_defaults.map(|synonym| synonym.name));
        // The settings of the node are left to `take_node`, which rejects a listener that asks for security.
        let names = names.chain(UnusedSetting::all().filter(|unused| !unused.is_for_node).map(|unused| unused.name));
        let take = |name: &str| {
            let variable = format!("{PREFIX}{}", name.to_uppercase().replace('.', "_"));
            Some((name.to_owned(), self.0.remove(&variable)?))
        };
        let settings: Vec<_> = names.filter(|name| !is_set(name)).filter_map(take).collect();
        if !settings.is_empty() {
            let source = if overrides.is_empty() { "KAFKA_* variables" } else { "KAFKA_* variables and --set" };
            config::settings(settings.iter().chain(overrides).cloned()).context(source)?;
        }
        Ok(settings)
    }

    /// Whether the variables are meant for a broker. Applications use names such as `KAFKA_COMPRESSION_TYPE` for their own
    /// clients, and share their environment with `odradek dev --exec`.
    pub(super) fn describes_broker(&self) -> bool {
        self.0.contains_key(LISTENERS)
    }

    /// `None` without `KAFKA_LISTENERS`.
    pub(super) fn take_node(&mut self, wants_data_dir: bool) -> Result<Option<Node>> {
        let Some(listeners) = self.0.remove(LISTENERS) else { return Ok(None) };
        self.check_single_node()?;
        let listeners = self.take_listeners(&listeners)?;
        let id = match self.take_any(["KAFKA_NODE_ID", "KAFKA_BROKER_ID"]) {
            Some((name, id)) => {
                id.parse().ok().filter(|id| *id >= 0).with_context(|| format!("{name}: expected a number from 0"))?
            }
            // As in the image.
            None => 1,
        };
        let cluster_id = self.0.remove(CLUSTER_ID).as_deref().map(cluster_id).transpose()?;
        let data_dir = if wants_data_dir { self.take_any(["KAFKA_LOG_DIRS", "KAFKA_LOG_DIR"]) } else { None };
        if let Some((name, folders)) = &data_dir {
            ensure!(!folders.contains(','), "{name}: a broker has one data directory; name only one");
        }
        Ok(Some(Node { id, cluster_id, listeners, data_dir: data_dir.map(|(_, folder)| folder.into()) }))
    }

    /// Names the variables that nothing has taken, without their values.
    pub(super) fn ignored(&self) -> Option<String> {
        let names: Vec<&str> = self.0.keys().map(String::as_str).filter(|name| name.starts_with(PREFIX)).collect();
        (!names.is_empty()).then(|| format!("ignoring {}", names.join(", ")))
    }

    fn take_any(&mut self, names: [&str; 2]) -> Option<(String, String)> {
        names.into_iter().find_map(|name| self.0.remove_entry(name))
    }

    fn take_list(&mut self, name: &str) -> Vec<String> {
        entries(&self.0.remove(name).unwrap_or_default()).map(str::to_lowercase).collect()
    }

    /// Each node of a larger cluster would become a cluster of its own, and clients would see different records.
    fn check_single_node(&mut self) -> Result<()> {
        let advice =
            "`odradek dev` replaces a single node that is broker and controller; use --brokers for more brokers";
        for name in ["KAFKA_CONTROLLER_QUORUM_VOTERS", "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"] {
            ensure!(self.take_list(name).len() <= 1, "{name} has several nodes: {advice}");
        }
        ensure!(self.take_list("KAFKA_PROCESS_ROLES").len() != 1, "KAFKA_PROCESS_ROLES has only one role: {advice}");
        // A single node has no traffic between brokers, in Kafka too.
        self.0.remove("KAFKA_INTER_BROKER_LISTENER_NAME");
        Ok(())
    }

    /// The listeners for clients. The controller needs none.
    fn take_listeners(&mut self, text: &str) -> Result<Vec<Listener>> {
        let controllers = self.take_list("KAFKA_CONTROLLER_LISTENER_NAMES");
        let protocols = self.take_list("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP");
        let advertised = endpoints(&self.0.remove(ADVERTISED).unwrap_or_default()).context(ADVERTISED)?;
        let bound = endpoints(text).context(LISTENERS)?;
        if let Some((name, ..)) = advertised.iter().find(|one| bound.iter().all(|other| other.0 != one.0)) {
            bail!("{ADVERTISED} has the listener {}, which is not in {LISTENERS}", name.to_uppercase());
        }
        let mut listeners = Vec::new();
        for endpoint @ (name, host, port) in bound.iter().filter(|(name, ..)| !controllers.contains(name)) {
            let protocol = protocols.iter().find_map(|pair| pair.strip_prefix(name.as_str())?.strip_prefix(':'));
            // A listener that asks for security must not become an open one.
            ensure!(
                protocol.unwrap_or(name).trim() == "plaintext",
                "the listener {} must be PLAINTEXT in KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; for TLS and SASL use \
                 --listen with --security-protocol",
                name.to_uppercase()
            );
            let address = resolve(host, *port).with_context(|| format!("{LISTENERS}: cannot resolve {host}"))?;
            let (_, host, port) = advertised.iter().find(|other| other.0 == *name).unwrap_or(endpoint);
            let host = if matches!(host.as_str(), "" | "0.0.0.0" | "::") { "localhost" } else { host };
            listeners.push(Listener { name: name.clone(), address, advertised: (host.to_owned(), *port) });
        }
        ensure!(!listeners.is_empty(), "{LISTENERS} has no listener for clients");
        Ok(listeners)
    }
}

/// Kafka accepts any text as a cluster id. Ours are safe in URLs and files, so other characters are replaced. An id in
/// standard Base64 becomes the URL-safe form of the same bytes.
fn cluster_id(given: &str) -> Result<ClusterId> {
    let replace = |character: char| match character {
        '+' | '-' => '-',
        _ if character.is_ascii_alphanumeric() => character,
        _ => '_',
    };
    // Compose keeps the quotes of `- CLUSTER_ID='…'`.
    let id: String = given.trim_matches(['"', '\'', '=']).chars().map(replace).take(MAX_CLUSTER_ID_LENGTH).collect();
    let id = ClusterId::new(&id).context(CLUSTER_ID)?;
    if id.as_str() != given {
        files::print(&format!("{CLUSTER_ID} is too long or is not URL-safe; the cluster id is {id}"));
    }
    Ok(id)
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Name, host and port of each `NAME://HOST:PORT`. The host may be empty.
fn endpoints(list: &str) -> Result<Vec<(String, String, u16)>> {
    let parse = |entry: &str| {
        let (name, address) = entry.split_once("://").filter(|(name, _)| !name.is_empty())?;
        let (host, port) = address.rsplit_once(':').filter(|(host, _)| host.len() <= MAX_HOST_BYTES)?;
        Some((name.to_lowercase(), host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
    };
    let mut all: Vec<(String, String, u16)> = Vec::new();
    for entry in entries(list) {
        let endpoint = parse(entry).with_context(|| format!("{entry:?} is not NAME://HOST:PORT"))?;
        ensure!(all.iter().all(|other| other.0 != endpoint.0), "the name of {entry:?} is used twice");
        all.push(endpoint);
    }
    Ok(all)
}

/// Prefers IPv4, as Java does. The resolver's own timeouts bound the lookup.
fn resolve(host: &str, port: u16) -> Result<ListenAddress> {
    Ok(match host {
        "" => SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into(),
        "localhost" => ListenAddress::localhost(port),
        _ => (host, port).to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6).context("it has no address")?.into(),
    })
}
