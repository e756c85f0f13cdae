// SPDX-License-Identifier: Apache-2.0
//! Prints the ready message of `odradek dev`, as text or as a line of JSON.
use std::collections::BTreeMap;
use std::io::Write as _;

use super::cluster::Cluster;
use super::console::Console;
use super::control::ControlSocket;
use super::plan::{EXTRA_LISTENER, Plan};
use super::reconciler::Reconciler;
use super::registry::Registry;
use super::rest_proxy::RestProxy;
use super::security::ClientFiles;
use crate::output::Output;

/// What runs.
pub(super) struct Ready<'a> {
    pub(super) plan: &'a Plan,
    pub(super) cluster: &'a Cluster,
    /// Whether the data is removed at the end.
    pub(super) temporary: bool,
    pub(super) files: Option<ClientFiles>,
    pub(super) control: Option<&'a ControlSocket>,
    pub(super) reconciler: Option<&'a Reconciler>,
    pub(super) console: Option<&'a Console>,
    pub(super) registry: Option<&'a Registry>,
    pub(super) proxy: Option<&'a RestProxy>,
    /// For the tables of `--capture`.
    pub(super) queries: &'a [String],
}

pub(super) fn announce(output: Output, ready: Ready<'_>) -> anyhow::Result<()> {
    let Ready { plan, cluster, temporary, files, control, reconciler, console, registry, proxy, queries } = ready;
    let mut out = std::io::stdout().lock();
    let bootstrap = plan.bootstrap();
    let users = reconciler.map_or_default(Reconciler::users);
    match output {
        Output::Json => {
            let line = serde_json::json!({
                "event": "ready",
                "bootstrapServers": bootstrap,
                "http": plan.brokers[0].config.http.map(|address| address.to_string()),
                "console": console.map(|console| &console.url),
                "schemaRegistry": registry.map(|registry| &registry.url),
                "restProxy": proxy.map(|proxy| &proxy.url),
                "captureQueries": queries,
                "dataDir": plan.folder.to_string_lossy(),
                "temporary": temporary,
                "tieredStorage": plan.store.as_ref().map(|store| store.config().url.to_string()),
                "pid": std::process::id(),
                "control": control.map(|control| control.path().to_string_lossy()),
                "clientProperties": files.map(|files| files.properties),
                "clientSettings": plan.security.printable().cloned().collect::<BTreeMap<_, _>>(),
                "listeners": plan.listeners().into_iter().collect::<BTreeMap<_, _>>(),
                "users": users.into_iter().collect::<BTreeMap<_, _>>(),
                "brokers": cluster.list(),
            });
            writeln!(out, "{line}")?;
        }
        Output::Text => {
            let kind = if temporary { "temporary" } else { "kept" };
            let folder = plan.folder.display();
            writeln!(out, "odradek dev is ready: BOOTSTRAP_SERVERS={bootstrap}  (data {kind}: {folder})")?;
            if let Some(Console { url, has_login, .. }) = console {
                let login = if *has_login { "  (log in with the name and password of a user)" } else { "" };
                writeln!(out, "\nSee it in a browser: {url}{login}")?;
            }
            if let Some(Registry { url, has_login, .. }) = registry {
                let login = if *has_login { "  (with the login of a user)" } else { "" };
                writeln!(out, "\nThe schema registry: SCHEMA_REGISTRY_URL={url}{login}")?;
            }
            if let Some(RestProxy { url, has_login, .. }) = proxy {
                let login = if *has_login { "  (with the login of a user)" } else { "" };
                writeln!(out, "\nThe REST proxy: REST_PROXY_URL={url}{login}")?;
            }
            if !queries.is_empty() {
                writeln!(
                    out,
                    "\nNew records reach the tables every 5 s. Query them in DuckDB:\n  {}",
                    queries.join("\n  ")
                )?;
            }
            if let Some(files) = &files {
                writeln!(out, "\nClients need the settings in {}:", files.properties.display())?;
                for (name, value) in plan.security.printable() {
                    writeln!(out, "  {name}={value}")?;
                }
            }
            if reconciler.is_some() {
                writeln!(out, "\nListeners of the Cluster:")?;
                for (name, addresses) in plan.listeners() {
                    writeln!(out, "  {name}: {addresses}")?;
                }
            } else if let Some((_, addresses)) = plan.listeners().iter().find(|(name, _)| name == EXTRA_LISTENER) {
                writeln!(out, "\nThe extra listener: BOOTSTRAP_SERVERS={addresses}")?;
            }
            if !users.is_empty() {
                writeln!(out, "\nThe clients of the users have their configuration in these folders:")?;
                for (name, folder) in &users {
                    writeln!(out, "  {name}: {}", folder.display())?;
                }
            }
            // There is no file for a user without a listener.
            let configuration =
                users.iter().map(|(_, folder)| folder.join("client.properties")).find(|path| path.exists());
            let options = match configuration.or(files.map(|files| files.properties)) {
                Some(path) => format!("--command-config {}", path.display()),
                None => format!("-b {bootstrap}"),
            };
            let topic = reconciler.and_then(Reconciler::first_topic).unwrap_or("greetings");
            writeln!(out, "\nTry it in another terminal:")?;
            // After `make run` the program is not in the PATH.
            let program = std::env::args_os().next().unwrap_or_else(|| "odradek".into());
            let program = program.display();
            writeln!(out, "  echo hello | {program} produce {topic} --create {options}")?;
            writeln!(out, "  {program} consume {topic} --exit-at-end {options}")?;
            if plan.brokers.len() > 1 && control.is_some() {
                writeln!(out, "\nTest how an application handles the failure of a broker:")?;
                writeln!(out, "  {program} dev broker list")?;
                writeln!(out, "  {program} dev broker kill 1")?;
                writeln!(out, "  {program} dev broker restart 1")?;
            }
            writeln!(out, "\nPress Ctrl-C to stop.")?;
        }
    }
    out.flush()?;
    Ok(())
}
