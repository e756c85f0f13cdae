// SPDX-License-Identifier: Apache-2.0
//! The settings of Confluent's serialisers in the file of `--command-config`.
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use odradek_client::oauth::{RenewedToken, TokenEndpoint};
use odradek_client::{ClientConfig, Sasl, Tls};
use odradek_registry_client::Login;

use super::files::Files;
use super::properties::Properties;
use super::stores;

const PREFIX: &str = "schema.registry.";

/// Has no `Debug`, since the URL may have a password.
#[derive(Clone, Default)]
pub(super) struct RegistrySettings {
    pub(super) url: Option<String>,
    /// `None` trusts the authorities of the system.
    pub(super) tls: Option<Tls>,
    pub(super) login: Option<Login>,
}

impl RegistrySettings {
    pub(super) fn read(settings: &Properties, cluster: &ClientConfig, files: &mut Files) -> Result<Self> {
        let prefixed: Properties = settings
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?.into(), value.into())))
            .collect();
        let tls = if prefixed.iter().any(|(name, _)| name.starts_with("ssl.")) {
            Some(stores::tls(&prefixed, files).context("schema.registry.ssl.*")?)
        } else {
            cluster.tls.clone().map(Tls::without_identity)
        };
        let login = login(|name| prefixed.get(name).or(settings.get(name)), cluster.sasl.as_ref())?;
        Ok(Self { url: prefixed.get("url").map(str::to_owned), tls, login })
    }
}

fn login<'a>(get: impl Fn(&str) -> Option<&'a str>, cluster: Option<&Sasl>) -> Result<Option<Login>> {
    let require = |name: &str| get(name).map(str::to_owned).with_context(|| format!("set {name}"));
    let source = get("bearer.auth.credentials.source").or(get("basic.auth.credentials.source"));
    let implied =
        get("basic.auth.user.info").and(Some("USER_INFO")).or(get("bearer.auth.token").and(Some("STATIC_TOKEN")));
    Ok(Some(match source.or(implied) {
        None | Some("URL") => return Ok(None),
        Some("SASL_INHERIT" | "SASL_OAUTHBEARER_INHERIT") => Login::Cluster(cluster.cloned()),
        Some("USER_INFO") => {
            let info = require("basic.auth.user.info")?;
            let (user, password) = info.split_once(':').context("basic.auth.user.info must be USER:PASSWORD")?;
            let sasl = Sasl::plain(user, password);
            // The visitors of a console must not act with the console's account of the cluster.
            if cluster.and_then(Sasl::user) == Some(user) { Login::Cluster(Some(sasl)) } else { Login::Separate(sasl) }
        }
        Some("STATIC_TOKEN") => Login::Separate(Sasl::token(Arc::new(require("bearer.auth.token")?))),
        Some("OAUTHBEARER") => {
            let endpoint = TokenEndpoint {
                url: require("bearer.auth.issuer.endpoint.url")?.parse().context("bearer.auth.issuer.endpoint.url")?,
                tls: Some(stores::system_tls()),
                client_id: require("bearer.auth.client.id")?,
                client_secret: Some(require("bearer.auth.client.secret")?),
                encodes_header: false,
            };
            let scope = get("bearer.auth.scope").map(str::to_owned);
            Login::Separate(Sasl::token(Arc::new(RenewedToken::of_client(endpoint, scope))))
        }
        Some(other) => bail!("the credentials source {other} of the schema registry is not supported"),
    }))
}
