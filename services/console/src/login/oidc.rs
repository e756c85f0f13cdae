// SPDX-License-Identifier: Apache-2.0
//! OpenID Connect: the authorization code flow with PKCE (RFC 7636).
//!
//! The console stores nothing for a login in progress, so unfinished logins cannot displace other logins. Instead, the
//! browser keeps a random cookie. The state, the nonce and the code verifier are keyed hashes of that cookie, which
//! binds all three to the browser.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::{constant_time, digest, hmac};
use axum::http::header::ACCEPT;
use axum::http::{Request, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use odradek_client::oauth::{RenewedToken, TokenEndpoint, remaining_lifetime, unverified_claims};
use odradek_client::{Sasl, Tls};
use odradek_http::HttpClient;
use odradek_service::{Account, Cached, secure_url};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::cookies::{FLOW_TIMEOUT, random_id};
use super::return_path::ReturnPath;
use crate::problem::Problem;

/// Maximum size of the provider's configuration. Keycloak's has 6 KB.
const MAX_CONFIGURATION_BYTES: usize = 256 * 1024;
/// Timeout of the request for that configuration.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest return path in the cookie. Browsers keep cookies of 4,096 bytes, and Base64 adds a third.
const MAX_PATH_BYTES: usize = 2800;

/// An OpenID provider, and the console as its client.
#[derive(Clone)]
pub struct OidcOptions {
    /// The provider's issuer URL. Its configuration is at `/.well-known/openid-configuration` below it.
    pub issuer: String,
    /// The provider's id of the console.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// Scopes to request, separated by spaces.
    pub scope: String,
    /// The authorities of the provider's certificate.
    pub tls: Tls,
}

/// Without the secret.
impl fmt::Debug for OidcOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OidcOptions")
            .field("issuer", &self.issuer)
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}

impl OidcOptions {
    /// Checks what is possible without the provider.
    ///
    /// # Errors
    /// Returns a message that names the option if the issuer is not a secure URL without a query, or if the scope lacks
    /// `openid`.
    pub fn check(&self) -> Result<(), String> {
        if secure_url(&self.issuer).is_none_or(|url| url.query().is_some()) {
            return Err(
                "--oidc-issuer must be a URL with https:// and without a query; http:// only on loopback".into()
            );
        }
        if !self.scope.split(' ').any(|scope| scope == "openid") {
            return Err("--oidc-scope must include openid".into());
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
struct Endpoints {
    authorization: Uri,
    token: Uri,
}

/// The query with which the provider sends the browser back.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Callback {
    state: String,
    code: String,
    /// RFC 9207
    iss: Option<String>,
    error: Option<String>,
    error_description: String,
}

/// A login that this browser has begun.
pub(super) struct Flow<'a> {
    cookie: &'a str,
    pub(super) next: ReturnPath,
}

#[derive(Debug)]
pub(super) struct Provider {
    options: OidcOptions,
    key: hmac::Key,
    /// Times in cookies count from here.
    started: Instant,
    endpoints: Cached<Endpoints, Problem>,
}

impl Provider {
    pub(super) fn new(options: OidcOptions, key: hmac::Key) -> Self {
        Self { options, key, started: Instant::now(), endpoints: Cached::default() }
    }

    fn derive(&self, purpose: &str, cookie: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, format!("{purpose} {cookie}").as_bytes()))
    }

    /// Returns the cookie, and the URL at the provider that the browser is sent to.
    pub(super) async fn begin(&self, redirect_uri: &str, next: &ReturnPath) -> Result<(String, String), Problem> {
        let endpoint = self.endpoints.get(self.discover()).await?.authorization;
        let cookie = self.new_cookie(next);
        let challenge = digest::digest(&digest::SHA256, self.derive("verifier", &cookie).as_bytes());
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.options.client_id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &self.options.scope)
            .append_pair("state", &self.derive("state", &cookie))
            .append_pair("nonce", &self.derive("nonce", &cookie))
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(challenge))
            .append_pair("code_challenge_method", "S256")
            .finish();
        let separator = if endpoint.query().is_some() { '&' } else { '?' };
        Ok((cookie, format!("{endpoint}{separator}{query}")))
    }

    /// `RANDOM.EXPIRY.PATH`
    fn new_cookie(&self, next: &ReturnPath) -> String {
        let path = Some(next.as_str()).filter(|path| path.len() <= MAX_PATH_BYTES).unwrap_or("/");
        let expires = self.started.elapsed() + FLOW_TIMEOUT;
        format!("{}.{}.{}", random_id(), expires.as_secs(), URL_SAFE_NO_PAD.encode(path))
    }

    /// The login that the callback belongs to. `None` if this browser has not begun it, or too long ago.
    pub(super) fn flow<'a>(&self, cookie: &'a str, callback: &Callback) -> Option<Flow<'a>> {
        constant_time::verify_slices_are_equal(self.derive("state", cookie).as_bytes(), callback.state.as_bytes())
            .ok()?;
        let (expires, path) = cookie.split_once('.')?.1.split_once('.')?;
        let next = ReturnPath::new(&String::from_utf8(URL_SAFE_NO_PAD.decode(path).ok()?).ok()?);
        (self.started.elapsed().as_secs() < expires.parse().ok()?).then_some(Flow { cookie, next })
    }

    /// Exchanges the code for tokens. Returns the account, and its lifetime if its token cannot be renewed.
    pub(super) async fn finish(
        &self,
        flow: &Flow<'_>,
        callback: &Callback,
        redirect_uri: &str,
    ) -> Result<(Account, Option<Duration>), Problem> {
        let failed = |reason: &str| Problem::unauthorized(format!("single sign-on failed: {reason}"));
        if callback.iss.as_ref().is_some_and(|issuer| !self.is_issuer(issuer)) {
            return Err(failed("the response is from another provider"));
        }
        if let Some(error) = &callback.error {
            return Err(failed(format!("the provider reports {error}. {}", callback.error_description).trim_end()));
        }
        let endpoint = TokenEndpoint {
            url: self.endpoints.get(self.discover()).await?.token,
            tls: Some(self.options.tls.clone()),
            client_id: self.options.client_id.clone(),
            client_secret: self.options.client_secret.clone(),
            encodes_header: true,
        };
        let verifier = self.derive("verifier", flow.cookie);
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", &callback.code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &verifier),
        ];
        let tokens = endpoint.request(&grant).await.map_err(|error| {
            failed(&format!("{error}; try again, or check the console's client id and secret at the provider"))
        })?;
        let identity = tokens.id_token.as_deref().and_then(unverified_claims).unwrap_or_default();
        let subject = self.check_identity(&identity, flow).map_err(failed)?;
        // These names count only if the brokers report none. By default, Apache Kafka's ACLs name the subject of the access
        // token, which some providers choose differently.
        let access = unverified_claims(&tokens.access_token).unwrap_or_default();
        let name = access["sub"].as_str().unwrap_or(subject).to_owned();
        let display_name = identity["preferred_username"].as_str().unwrap_or(&name).to_owned();
        let lifetime = tokens.lifetime.filter(|_| tokens.refresh_token.is_none());
        let sasl = Sasl::token(Arc::new(RenewedToken::of_user(endpoint, tokens)));
        Ok((Account { name, display_name, sasl }, lifetime))
    }

    /// Checks the claims of the ID token, and returns its subject (OpenID Connect Core, section 3.1.3.7). The token comes
    /// straight from the token endpoint, so TLS takes the place of its signature.
    fn check_identity<'a>(&self, claims: &'a Value, flow: &Flow<'_>) -> Result<&'a str, &'static str> {
        let subject = claims["sub"].as_str().ok_or("the provider has returned no ID token with a subject")?;
        let is_client = |claim: &Value| *claim == self.options.client_id.as_str();
        let is_audience =
            is_client(&claims["aud"]) || claims["aud"].as_array().is_some_and(|all| all.iter().any(is_client));
        if !claims["iss"].as_str().is_some_and(|issuer| self.is_issuer(issuer)) {
            Err("the ID token is from another issuer")
        } else if !is_audience || claims.get("azp").is_some_and(|party| !is_client(party)) {
            Err("the ID token is for another client")
        } else if claims["nonce"] != self.derive("nonce", flow.cookie) {
            Err("the ID token is for another login")
        } else if remaining_lifetime(claims).is_none_or(|lifetime| lifetime.is_zero()) {
            Err("the ID token has expired; check the clocks of the console and the provider")
        } else {
            Ok(subject)
        }
    }

    /// A slash at the end does not count: both forms have the same configuration.
    fn is_issuer(&self, issuer: &str) -> bool {
        issuer.trim_end_matches('/') == self.options.issuer.trim_end_matches('/')
    }

    /// Reads the provider's configuration (OpenID Connect Discovery, section 4).
    async fn discover(&self) -> Result<Endpoints, Problem> {
        let failed = |reason: String| {
            Problem::unavailable(format!("cannot use the OpenID provider: {reason}; check it, and `--oidc-issuer`"))
        };
        self.options.check().map_err(failed)?;
        let url = format!("{}/.well-known/openid-configuration", self.options.issuer.trim_end_matches('/'));
        let request = Request::get(&url).header(ACCEPT, "application/json").body(Bytes::new());
        let request = request.map_err(|error| failed(error.to_string()))?;
        let client = HttpClient::external(Some(self.options.tls.client_config()), DISCOVERY_TIMEOUT);
        let response = client.send(request, MAX_CONFIGURATION_BYTES).await;
        let response = response.map_err(|error| failed(error.to_string()))?;
        if !response.status().is_success() {
            return Err(failed(format!("{url} responded with {}", response.status())));
        }
        let configuration: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !configuration["issuer"].as_str().is_some_and(|issuer| self.is_issuer(issuer)) {
            return Err(failed(format!("{url} names the issuer {}", configuration["issuer"])));
        }
        let endpoint = |name: &str| {
            let found = configuration[name].as_str().and_then(secure_url);
            found.ok_or_else(|| failed(format!("{url} has no {name} with https://")))
        };
        Ok(Endpoints { authorization: endpoint("authorization_endpoint")?, token: endpoint("token_endpoint")? })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn options(issuer: &str) -> OidcOptions {
        let (client_id, client_secret) = ("console".to_owned(), Some("hunter2".to_owned()));
        OidcOptions {
            issuer: issuer.into(),
            client_id,
            client_secret,
            scope: "openid".into(),
            tls: Tls::trusting_nothing(),
        }
    }

    fn provider() -> Provider {
        Provider::new(options("https://id.test"), hmac::Key::new(hmac::HMAC_SHA256, b"key"))
    }

    #[test]
    fn a_provider_needs_tls_outside_of_loopback() {
        for (issuer, is_valid) in
            [("https://id.test/a", true), ("http://127.0.0.1:1", true), ("http://id.test", false), ("id.test", false)]
        {
            assert_eq!(options(issuer).check().is_ok(), is_valid, "{issuer}");
        }
        assert!(!format!("{:?}", provider()).contains("hunter2"));
    }

    #[test]
    fn a_callback_needs_the_cookie_of_its_own_login() {
        let provider = provider();
        let callback = |cookie: &str| Callback { state: provider.derive("state", cookie), ..Callback::default() };
        let [own, other] = [0, 1].map(|_| provider.new_cookie(&ReturnPath::new("/topics?q=a")));
        assert_eq!(provider.flow(&own, &callback(&own)).unwrap().next.as_str(), "/topics?q=a");
        assert!(provider.flow(&own, &callback(&other)).is_none());
        assert!(provider.flow(&own, &Callback::default()).is_none());
        assert!(provider.flow("random.0.Lw", &callback("random.0.Lw")).is_none(), "expired");
    }

    #[test]
    fn an_id_token_must_be_for_this_client_and_this_login() {
        let (provider, flow) = (provider(), Flow { cookie: "cookie", next: ReturnPath::new("/") });
        let valid = json!({
            "iss": "https://id.test", "sub": "alice", "aud": ["console"], "exp": 99_999_999_999_u64,
            "nonce": provider.derive("nonce", "cookie"),
        });
        assert_eq!(provider.check_identity(&valid, &flow), Ok("alice"));
        for (claim, wrong) in [
            ("iss", json!("https://id.test.evil.test")),
            ("aud", json!("other")),
            ("azp", json!("other")),
            ("nonce", json!(provider.derive("nonce", "other"))),
            ("nonce", Value::Null),
            ("exp", json!(1)),
            ("sub", Value::Null),
        ] {
            let mut claims = valid.clone();
            claims[claim] = wrong;
            assert!(provider.check_identity(&claims, &flow).is_err(), "{claim}");
        }
    }
}
