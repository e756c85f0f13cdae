// SPDX-License-Identifier: Apache-2.0
//! Reads the `sasl.*` settings of Kafka's Java client. KIP-768 and KIP-1139 define the settings for OAUTHBEARER.
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use odradek_client::oauth::{RenewedToken, TokenEndpoint, TokenError, TokenFuture};
use odradek_client::{Sasl, ScramMechanism, TokenSource};

use super::files::{self, Files};
use super::properties::Properties;
use super::stored_login::{self, TOKEN_URL};
use super::{jaas, stores};

/// `None` if the settings have no account, which a console with a login does not need, or if they use the
/// tokens of `odradek login`.
pub(super) fn sasl(settings: &Properties, files: &mut Files) -> Result<Option<Sasl>> {
    let options = settings.get("sasl.jaas.config").map(jaas::options).transpose()?;
    if settings.get(stored_login::ISSUER).is_some() || (options.is_none() && settings.get(TOKEN_URL).is_none()) {
        return Ok(None);
    }
    let options = options.unwrap_or_default();
    let option = |name| options.get(name).with_context(|| format!("sasl.jaas.config has no {name}"));
    let scram = |mechanism| -> Result<Sasl> {
        ensure!(options.get("tokenauth").is_none_or(|value| value == "false"), "delegation tokens are not supported");
        Ok(Sasl::scram(mechanism, option("username")?, option("password")?))
    };
    Ok(Some(match settings.get("sasl.mechanism") {
        Some("SCRAM-SHA-256") => scram(ScramMechanism::Sha256)?,
        Some("SCRAM-SHA-512") => scram(ScramMechanism::Sha512)?,
        Some("PLAIN") => Sasl::plain(option("username")?, option("password")?),
        Some("OAUTHBEARER") => {
            let extension = |(name, value): (&str, &str)| Some((name.strip_prefix("extension_")?.into(), value.into()));
            let extensions: Vec<(String, String)> = options.iter().filter_map(extension).collect();
            Sasl::token_with_extensions(token_source(settings, &options, files)?, &extensions)
        }
        _ => {
            bail!("set sasl.mechanism to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER; others are not supported")
        }
    }))
}

/// `options` are those of `sasl.jaas.config`.
fn token_source(settings: &Properties, options: &Properties, files: &mut Files) -> Result<Arc<dyn TokenSource>> {
    let url = settings.get(TOKEN_URL).with_context(|| {
        format!("OAUTHBEARER needs {TOKEN_URL}: the provider's token endpoint, or a file: URL with a token")
    })?;
    if let Some(path) = url.strip_prefix("file:") {
        return Ok(Arc::new(TokenFile(path.strip_prefix("//").unwrap_or(path).into())));
    }
    let is_encrypted = url.starts_with("https://");
    let url = url.parse().ok().filter(|_| is_encrypted || url.starts_with("http://"));
    let url = url.with_context(|| format!("{TOKEN_URL} must be a URL that begins with https://, http:// or file:"))?;
    // Since Kafka 4.1 these are settings of their own, which take precedence.
    let find = |setting, option| settings.get(setting).or(options.get(option)).map(str::to_owned);
    let require = |setting, option| {
        find(setting, option).with_context(|| format!("set {setting}, or {option} in sasl.jaas.config"))
    };
    let endpoint = TokenEndpoint {
        url,
        // As in Kafka, the provider has its own `ssl.*` settings, in the login module.
        tls: is_encrypted.then(|| stores::tls(options, files).context("sasl.jaas.config")).transpose()?,
        client_id: require("sasl.oauthbearer.client.credentials.client.id", "clientId")?,
        client_secret: Some(require("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?),
        encodes_header: settings
            .get("sasl.oauthbearer.header.urlencode")
            .is_some_and(|v| v.eq_ignore_ascii_case("true")),
    };
    Ok(Arc::new(RenewedToken::of_client(endpoint, find("sasl.oauthbearer.scope", "scope"))))
}

/// A file whose token another program renews, such as the kubelet. It is read for each connection.
struct TokenFile(PathBuf);

impl TokenSource for TokenFile {
    fn token(&self) -> TokenFuture<'_> {
        Box::pin(async {
            let content = files::read(&self.0);
            let content = content.map_err(|error| TokenError { reason: format!("{error:#}"), is_permanent: false })?;
            Ok(String::from_utf8_lossy(&content).trim().to_owned())
        })
    }
}
