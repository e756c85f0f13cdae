// SPDX-License-Identifier: Apache-2.0
//! Options of all commands that talk to a cluster.
mod command_config;
pub(crate) mod device_flow;
mod files;
mod jaas;
mod login;
pub(crate) mod mirror_source;
pub(crate) mod profile;
mod properties;
pub(crate) mod registry;
mod registry_settings;
pub(crate) mod retry;
mod stored_login;
mod stores;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use odradek_client::{Client, ClientConfig, TokenSource as _};
use tokio::sync::watch;

use crate::output::{self, UsageError};
use command_config::CommandConfig;
pub(crate) use command_config::check_settings;
pub(crate) use files::Files;
pub(crate) use properties::Properties;
use stored_login::StoredLogin;
pub(crate) use stores::system_tls;

/// Environment variable with the addresses of the brokers. `odradek dev --exec` sets it for its command.
pub(crate) const BOOTSTRAP_VARIABLE: &str = "ODRADEK_BOOTSTRAP_SERVER";
/// Environment variable with the file of `--command-config`. `odradek dev --exec` sets it if its clients need one.
pub(crate) const CONFIG_VARIABLE: &str = "ODRADEK_COMMAND_CONFIG";
/// Environment variable with the name of a profile. `odradek dev --exec` removes it for its command.
pub(crate) const PROFILE_VARIABLE: &str = "ODRADEK_PROFILE";
const HELP_HEADING: &str = "Connection";
/// Kafka's port, if the user names none.
const DEFAULT_PORT: u16 = 9092;
/// How often a service looks for changed files. The kubelet takes about a minute to update a mounted Secret.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// Address of a broker; several addresses are tried in order. The other brokers are discovered automatically. By
    /// default bootstrap.servers of --command-config or of the selected profile, or 127.0.0.1:9092.
    #[arg(
        short = 'b',
        long,
        visible_alias = "brokers",
        help_heading = HELP_HEADING,
        value_name = "HOST:PORT,...",
        env = BOOTSTRAP_VARIABLE,
        value_delimiter = ',',
        value_parser = parse_address,
        global = true
    )]
    bootstrap_server: Vec<String>,
    /// File with the addresses, TLS and SASL settings of Kafka's Java client, such as the client.properties in the
    /// Secret of a User.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath, env = CONFIG_VARIABLE, global = true)]
    #[arg(help_heading = HELP_HEADING)]
    command_config: Option<OsString>,
    /// Use this profile of `odradek profile` instead of the selected one.
    #[arg(long, value_name = "NAME", value_parser = profile::find, env = PROFILE_VARIABLE, global = true)]
    #[arg(help_heading = HELP_HEADING)]
    profile: Option<PathBuf>,
    /// How long to keep trying while no broker can be reached; by default 15s. With 0s, each address is tried once. The
    /// console, the registry and the REST proxy never stop trying.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse_ms, global = true)]
    #[arg(env = "ODRADEK_CONNECT_TIMEOUT", help_heading = HELP_HEADING)]
    connect_timeout: Option<i64>,
    /// The file is read once, since it may be a pipe.
    #[arg(skip)]
    file: OnceLock<CommandConfig>,
    /// The file of the selected profile. It is looked up once, so that a command stays with its cluster.
    #[arg(skip)]
    selected: OnceLock<Result<Option<PathBuf>, String>>,
}

impl ClusterOptions {
    pub(crate) async fn connect(&self) -> Result<Client> {
        let limit = self.connect_timeout.map_or(retry::CONNECT_TIMEOUT, |ms| Duration::from_millis(ms.unsigned_abs()));
        // The error of a connection would advise checking settings that a login does not have.
        if let Some(login) = self.file()?.and_then(|file| file.login.as_ref()) {
            login.token().await?;
        }
        Ok(retry::connect(self.config()?, limit).await?)
    }

    /// Where the tokens of `odradek login` for this cluster are stored.
    pub(crate) fn stored_login(&self) -> Result<&StoredLogin> {
        self.file()?.and_then(|file| file.login.as_ref()).ok_or_else(|| {
            let issuer = stored_login::ISSUER;
            let message =
                format!("choose a --profile or --command-config that sets {issuer}; see `odradek login --help`");
            UsageError(message).into()
        })
    }

    /// The addresses and the security settings.
    pub(crate) fn config(&self) -> Result<ClientConfig> {
        Ok(with_addresses(self.file()?, &self.bootstrap_server))
    }

    /// As [`Self::config`], with a new value whenever the files change, e.g. for a renewed certificate or another
    /// port. Needs a runtime.
    pub(crate) fn watch_config(&self) -> Result<watch::Receiver<ClientConfig>> {
        let (sender, receiver) = watch::channel(self.config()?);
        if let Some(file) = self.file()?.filter(|file| file.can_reload()) {
            let (given, first) = (self.bootstrap_server.clone(), receiver.borrow().bootstrap.clone());
            tokio::spawn(follow(file.clone(), sender, move |file| {
                // The Secret of a User has no address while no listener accepts that User.
                Ok(with_addresses(Some(file), if file.config.bootstrap.is_empty() { &first } else { &given }))
            }));
        }
        Ok(receiver)
    }

    /// The settings in the file, including its passwords. Empty if there is no usable file.
    pub(crate) fn file_settings(&self) -> Vec<(String, String)> {
        self.file().ok().flatten().map_or_default(CommandConfig::settings)
    }

    /// As if only `--command-config` was given.
    pub(crate) fn of_file(path: &Path) -> Self {
        Self {
            bootstrap_server: Vec::new(),
            command_config: Some(path.into()),
            profile: None,
            connect_timeout: None,
            file: OnceLock::new(),
            selected: OnceLock::new(),
        }
    }

    /// These options as the arguments of another command.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let mut arguments = Vec::new();
        if !self.bootstrap_server.is_empty() {
            arguments.extend(["--bootstrap-server".to_owned(), self.bootstrap_server.join(",")]);
        }
        if let Some(path) = self.path() {
            arguments.extend(["--command-config".to_owned(), path.display().to_string()]);
        }
        arguments
    }

    /// The file of `--command-config` or of the profile. An empty variable counts as not set.
    pub(crate) fn path(&self) -> Option<&Path> {
        self.given_path().or_else(|| self.selected_profile().ok().flatten())
    }

    fn given_path(&self) -> Option<&Path> {
        self.command_config.as_deref().filter(|path| !path.is_empty()).map(Path::new).or(self.profile.as_deref())
    }

    /// Whether an option or a variable chooses the cluster. The selected profile does not count.
    pub(crate) fn names_cluster(&self) -> bool {
        !self.bootstrap_server.is_empty() || self.given_path().is_some()
    }

    /// The file of the selected profile, unless an option or a variable chooses the cluster.
    fn selected_profile(&self) -> Result<Option<&Path>> {
        if self.names_cluster() {
            return Ok(None);
        }
        let selected = self.selected.get_or_init(|| {
            let path = profile::selected_path().map_err(|error| format!("{error:#}"))?;
            // A person may have forgotten the selection, and believe that this is the cluster on the laptop.
            if let Some(name) = path.as_deref().and_then(Path::file_stem).filter(|_| std::io::stderr().is_terminal()) {
                output::note(&format!("odradek: using profile {}", name.display()));
            }
            Ok(path)
        });
        Ok(selected.as_ref().map_err(|message| UsageError(message.clone()))?.as_deref())
    }

    fn file(&self) -> Result<Option<&CommandConfig>> {
        // A forgotten variable must not send a command, or the profile's password, to another cluster.
        if self.profile.is_some() && (!self.bootstrap_server.is_empty() || self.path() != self.profile.as_deref()) {
            let message = format!(
                "a profile cannot be combined with --bootstrap-server or --command-config; also check {PROFILE_VARIABLE}, \
                 {BOOTSTRAP_VARIABLE} and {CONFIG_VARIABLE}"
            );
            return Err(UsageError(message).into());
        }
        self.selected_profile()?;
        if let (Some(path), None) = (self.path(), self.file.get()) {
            let _ = self.file.set(CommandConfig::read(path)?);
        }
        if let Some(file) = self.file.get() {
            file.check_addresses(&self.bootstrap_server)?;
        }
        Ok(self.file.get())
    }
}

/// Moves the name of the command before connection options that precede it. They cannot be options of the whole
/// program: `dev` has its own `--brokers`, and the commands for Kubernetes have none of them.
pub(crate) fn command_first(mut words: Vec<OsString>) -> Vec<OsString> {
    const OPTIONS: [&str; 6] =
        ["-b", "--bootstrap-server", "--brokers", "--command-config", "--profile", "--connect-timeout"];
    let mut index = 1;
    while let Some(word) = words.get(index).and_then(|word| word.to_str()) {
        if !OPTIONS.iter().any(|option| word.starts_with(option)) {
            // Of the commands for backups, only this one connects to a cluster.
            let length =
                if word == "backup" && words.get(index + 1).is_some_and(|next| next == "status") { 2 } else { 1 };
            words[1..index + length].rotate_right(length);
            break;
        }
        index += if OPTIONS.contains(&word) { 2 } else { 1 };
    }
    words
}

/// Reads a file as that of `--command-config`.
pub(crate) fn read_config(path: &Path) -> Result<ClientConfig> {
    read_config_for(path, &[])
}

/// As [`read_config`], with `addresses` in place of the file's own.
pub(crate) fn read_config_for(path: &Path, addresses: &[String]) -> Result<ClientConfig> {
    let file = CommandConfig::read(path)?;
    file.check_addresses(addresses)?;
    Ok(with_addresses(Some(&file), addresses))
}

/// As [`read_config`], with a new value whenever the files change. Needs a runtime.
pub(crate) fn watch_config(path: &Path) -> Result<watch::Receiver<ClientConfig>> {
    ClusterOptions::of_file(path).watch_config()
}

/// The configuration of the file. `addresses` take precedence over its own.
fn with_addresses(file: Option<&CommandConfig>, addresses: &[String]) -> ClientConfig {
    let mut config = file.map_or_else(|| ClientConfig::plaintext(Vec::new()), |file| file.config.clone());
    if !addresses.is_empty() {
        config.bootstrap = addresses.to_vec();
    } else if config.bootstrap.is_empty() {
        config.bootstrap.push(format!("127.0.0.1:{DEFAULT_PORT}"));
    }
    config
}

/// Publishes each change of the files while the channel has receivers.
async fn follow<T>(mut file: CommandConfig, sender: watch::Sender<T>, convert: impl Fn(&CommandConfig) -> Result<T>) {
    while tokio::time::timeout(RELOAD_INTERVAL, sender.closed()).await.is_err() {
        let Ok((outcome, reloaded)) = tokio::task::spawn_blocking(move || (file.reload(), file)).await else { return };
        file = reloaded;
        match outcome.and_then(|has_changed| has_changed.then(|| convert(&file)).transpose()) {
            Ok(None) => {}
            Ok(Some(value)) => {
                tracing::info!("client configuration changed; new connections use it");
                sender.send_replace(value);
            }
            Err(error) => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot use the changed client configuration; keeping the old one"
                );
            }
        }
    }
}

/// Adds the port if it is missing.
pub(crate) fn parse_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let (host, port) = match text.rsplit_once(':') {
        // `::1` is an address without a port.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    if host.is_empty() || text.contains(char::is_whitespace) {
        return Err("expected HOST:PORT, for example localhost:9092".to_owned());
    }
    match port {
        None if host.contains(':') && !host.starts_with('[') => Ok(format!("[{host}]:{DEFAULT_PORT}")),
        None => Ok(format!("{host}:{DEFAULT_PORT}")),
        Some(port) if port.parse::<u16>().is_ok_and(|port| port > 0) => Ok(text.to_owned()),
        Some(port) => Err(format!("{port:?} is not a port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_without_a_port_get_kafkas() {
        for (text, address) in [
            ("localhost", "localhost:9092"),
            ("kafka-0.kafka:19092", "kafka-0.kafka:19092"),
            ("::1", "[::1]:9092"),
            ("[::1]:1", "[::1]:1"),
            ("[::1]", "[::1]:9092"),
        ] {
            assert_eq!(parse_address(text).as_deref(), Ok(address));
        }
        for wrong in ["", ":9092", "a b:1", "host:port", "host:0", "host:70000"] {
            assert!(parse_address(wrong).is_err(), "{wrong}");
        }
    }
}
