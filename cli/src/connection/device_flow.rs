// SPDX-License-Identifier: Apache-2.0
//! Gets a person's tokens with the device flow (RFC 8628): the person confirms a code in any browser, while the command
//! polls the provider.
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use odradek_client::Tls;
use odradek_client::oauth::{EndpointError, TokenEndpoint, Tokens};
use odradek_http::header::ACCEPT;
use odradek_http::{HttpClient, Request, Uri};
use odradek_service::secure_url;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::output;

const GRANT_TYPE: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Maximum size of the discovery document. Keycloak's has 6 KB.
const MAX_DISCOVERY_BYTES: usize = 256 * 1024;
/// Timeout of the request for that document.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two polls unless the provider names one, and what `slow_down` adds to it (RFC 8628, section 3.5).
const INTERVAL_STEP: Duration = Duration::from_secs(5);
/// The shortest pause between two polls, whatever the provider allows.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// How long the command waits for the person at most. The codes of providers last 5 to 30 minutes.
const LOGIN_TIMEOUT: Duration = Duration::from_mins(30);
const EXPIRED: &str = "the code has expired before the login was confirmed; run `odradek login` again";

/// An OpenID provider, and the command line as its public client.
#[derive(Clone)]
pub(crate) struct Provider {
    /// Satisfies [`secure_url`].
    pub(super) issuer: String,
    pub(super) client_id: String,
    /// Scopes to request, separated by spaces.
    pub(super) scope: String,
    /// The authorities of its certificate. `None` for an issuer on this machine without TLS.
    pub(super) tls: Option<Tls>,
}

impl Provider {
    pub(super) fn endpoint(&self, url: Uri) -> TokenEndpoint {
        let (tls, client_id) = (self.tls.clone(), self.client_id.clone());
        TokenEndpoint { url, tls, client_id, client_secret: None, encodes_header: false }
    }

    /// The device authorization endpoint and the token endpoint.
    async fn discover(&self) -> Result<(TokenEndpoint, TokenEndpoint)> {
        let issuer = self.issuer.trim_end_matches('/');
        let url = format!("{issuer}/.well-known/openid-configuration");
        let request = Request::get(&url).header(ACCEPT, "application/json").body(Bytes::new())?;
        let client = HttpClient::external(self.tls.as_ref().map(Tls::client_config), DISCOVERY_TIMEOUT);
        let response = client.send(request, MAX_DISCOVERY_BYTES).await.map_err(|error| anyhow!("{error}"))?;
        ensure!(response.status().is_success(), "{url} responded with {}", response.status());
        let document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        // OpenID Connect Discovery, section 4.3
        let named = document["issuer"].as_str().with_context(|| format!("{url} names no issuer"))?;
        ensure!(named.trim_end_matches('/') == issuer, "{url} belongs to another issuer, {named}");
        let endpoint = |name: &str| {
            let found = document[name].as_str().and_then(secure_url).map(|url| self.endpoint(url));
            found.with_context(|| format!("{url} names no {name} with https://"))
        };
        Ok((endpoint("device_authorization_endpoint")?, endpoint("token_endpoint")?))
    }
}

/// Shows the code, and waits until the person has confirmed it. Returns the token endpoint with the tokens.
pub(crate) async fn log_in(provider: &Provider) -> Result<(Uri, Tokens)> {
    let discovered = provider.discover().await;
    let (device, endpoint) = discovered.context("cannot use the provider of odradek.login.issuer")?;
    // Keycloak can require PKCE (RFC 7636) in this flow too. Other providers ignore its parameters.
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| anyhow!("cannot get random bytes: {error}"))?;
    let verifier = URL_SAFE_NO_PAD.encode(random);
    let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
    let form = [("scope", provider.scope.as_str()), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
    let grant = device.post(&form).await.map_err(|EndpointError { error, .. }| {
        anyhow!("{error}; check odradek.login.scope, and that odradek.login.client.id is a public client with the device flow")
    })?;
    let text = |name: &str| grant[name].as_str().with_context(|| format!("the provider has returned no {name}"));
    let (device_code, user_code, page) = (text("device_code")?, text("user_code")?, text("verification_uri")?);
    output::note(&match text("verification_uri_complete") {
        Ok(page) => format!("Open {page} and confirm the code {user_code}."),
        Err(_) => format!("Open {page} and enter {user_code}."),
    });

    let seconds = |name: &str| grant[name].as_u64().map(|seconds| Duration::from_secs(seconds).min(LOGIN_TIMEOUT));
    let deadline = Instant::now() + seconds("expires_in").unwrap_or(LOGIN_TIMEOUT);
    let mut interval = seconds("interval").unwrap_or(INTERVAL_STEP).max(MIN_INTERVAL);
    let form = [("grant_type", GRANT_TYPE), ("device_code", device_code), ("code_verifier", &verifier)];
    loop {
        sleep(interval.min(deadline.saturating_duration_since(Instant::now()))).await;
        ensure!(Instant::now() < deadline, EXPIRED);
        match endpoint.request_with_code(&form).await {
            Ok(tokens) => return Ok((endpoint.url, tokens)),
            Err(failure) => interval = next_interval(interval, failure)?,
        }
    }
}

/// The pause after a poll without tokens, or the error that ends the login (RFC 8628, section 3.5).
fn next_interval(interval: Duration, EndpointError { error, code }: EndpointError) -> Result<Duration> {
    match code.as_deref() {
        Some("authorization_pending") => Ok(interval),
        Some("slow_down") => Ok(interval + INTERVAL_STEP),
        // The second code is Entra's.
        Some("access_denied" | "authorization_declined") => bail!("the login was denied at the provider"),
        Some("expired_token") => bail!(EXPIRED),
        _ if error.is_permanent => Err(error.into()),
        _ => {
            output::note(&format!("odradek: {error}; trying again"));
            Ok(interval * 2)
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_client::oauth::TokenError;

    use super::*;

    #[test]
    fn the_provider_controls_the_pause_and_the_end_of_polling() {
        let after = |code: Option<&str>, is_permanent| {
            let error = TokenError { reason: "failed".to_owned(), is_permanent };
            let next = next_interval(Duration::from_secs(2), EndpointError { error, code: code.map(str::to_owned) });
            next.map(|pause| pause.as_secs()).map_err(|error| error.to_string())
        };
        assert_eq!(after(Some("authorization_pending"), true), Ok(2));
        assert_eq!(after(Some("slow_down"), true), Ok(7));
        assert_eq!(after(None, false), Ok(4));
        assert_eq!(after(Some("expired_token"), true), Err(EXPIRED.to_owned()));
        assert_eq!(after(Some("invalid_grant"), true), Err("failed".to_owned()));
    }
}
