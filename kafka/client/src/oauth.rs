// SPDX-License-Identifier: Apache-2.0
//! Tokens for OAUTHBEARER: the token endpoint of an OAuth provider (RFC 6749; KIP-768), and their renewal.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use odradek_http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use odradek_http::{HttpClient, Request, StatusCode, Uri, printable};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::Mutex;

use crate::tls::Tls;

/// Timeout of a request, including the connection and the whole response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response: three tokens of the 64 KiB that brokers accept.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;
/// The part of its lifetime after which a token is renewed, Kafka's `sasl.login.refresh.window.factor`.
const RENEWAL_FACTOR: f64 = 0.8;
/// The lifetime of a token that states none.
const ASSUMED_LIFETIME: Duration = Duration::from_mins(5);
/// A token is renewed after this time at the latest, whatever lifetime it states.
const MAX_LIFETIME: Duration = Duration::from_hours(24);
/// Pause after a failed renewal of a token that is still valid, Kafka's `sasl.login.retry.backoff.max.ms`.
pub const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

/// Why there is no token. Contains no secret.
#[derive(Clone, Debug, Error)]
#[error("{reason}")]
pub struct TokenError {
    /// What has failed.
    pub reason: String,
    /// Whether the same credentials will never get a token.
    pub is_permanent: bool,
}

/// A failed request to a provider.
#[derive(Clone, Debug)]
pub struct EndpointError {
    /// What has failed.
    pub error: TokenError,
    /// The provider's error code, such as `invalid_grant`, if it has sent one.
    pub code: Option<String>,
}

impl EndpointError {
    fn new(reason: String, is_permanent: bool) -> Self {
        Self { error: TokenError { reason, is_permanent }, code: None }
    }
}

/// The result of [`TokenSource::token`].
pub type TokenFuture<'a> = Pin<Box<dyn Future<Output = Result<String, TokenError>> + Send + 'a>>;

/// Provides the token for each new connection.
pub trait TokenSource: Send + Sync {
    /// A token that is valid now. Must have a timeout.
    ///
    /// # Errors
    /// Fails if no token can be obtained, for example because the identity provider is unreachable or rejects the
    /// credentials.
    fn token(&self) -> TokenFuture<'_>;
}

/// A token that is never renewed.
impl TokenSource for String {
    fn token(&self) -> TokenFuture<'_> {
        Box::pin(async { Ok(self.clone()) })
    }
}

/// The claims of a JWT. Does not verify its signature. `None` for other tokens.
pub fn unverified_claims(token: &str) -> Option<Value> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&claims).ok().filter(Value::is_object)
}

/// The time until the claim `exp`; zero if it has passed.
pub fn remaining_lifetime(claims: &Value) -> Option<Duration> {
    let expires = Duration::try_from_secs_f64(claims["exp"].as_f64()?.max(0.0)).ok()?;
    Some(expires.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH).ok()?))
}

/// When a token that was just issued should be renewed, and when it expires.
pub fn renewal_times(lifetime: Option<Duration>) -> (SystemTime, SystemTime) {
    let (now, lifetime) = (SystemTime::now(), lifetime.unwrap_or(ASSUMED_LIFETIME).min(MAX_LIFETIME));
    (now + lifetime.mul_f64(RENEWAL_FACTOR), now + lifetime)
}

/// The token endpoint of a provider, and how a client authenticates there.
#[derive(Clone)]
pub struct TokenEndpoint {
    /// With the scheme `https` or `http`.
    pub url: Uri,
    /// For `https`.
    pub tls: Option<Tls>,
    /// The provider's id of the client.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// Whether id and secret are URL-encoded in the header, as RFC 6749 demands in section 2.3.1. Kafka's client does
    /// so only with `sasl.oauthbearer.header.urlencode`.
    pub encodes_header: bool,
}

/// Without the secret.
impl fmt::Debug for TokenEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenEndpoint").field("url", &printable(&self.url)).finish_non_exhaustive()
    }
}

/// A successful response of a token endpoint.
pub struct Tokens {
    /// For the brokers.
    pub access_token: String,
    /// Lifetime of the access token, if the response or the token states it.
    pub lifetime: Option<Duration>,
    /// Gets the next access token.
    pub refresh_token: Option<String>,
    /// Describes the user (OpenID Connect).
    pub id_token: Option<String>,
}

impl TokenEndpoint {
    /// Requests tokens. `grant` has the parameters, such as `grant_type`.
    ///
    /// # Errors
    /// Fails if the request cannot be built or sent, or if the response has an error status or no access token. The
    /// error is permanent if the request cannot be built, or if the status is 400 or 401.
    pub async fn request(&self, grant: &[(&str, &str)]) -> Result<Tokens, TokenError> {
        self.request_with_code(grant).await.map_err(|failure| failure.error)
    }

    /// As [`Self::request`], for a caller that acts on the provider's error code.
    ///
    /// # Errors
    /// Fails as [`Self::request`] does.
    pub async fn request_with_code(&self, grant: &[(&str, &str)]) -> Result<Tokens, EndpointError> {
        let body = self.post(grant).await?;
        let text = |name: &str| body[name].as_str().map(str::to_owned);
        let missing = || EndpointError::new(format!("{} returned no access_token", printable(&self.url)), false);
        let access_token = text("access_token").ok_or_else(missing)?;
        // Brokers go by the claim.
        let claimed = unverified_claims(&access_token).as_ref().and_then(remaining_lifetime);
        let lifetime = claimed.or_else(|| body["expires_in"].as_u64().map(Duration::from_secs));
        Ok(Tokens { access_token, lifetime, refresh_token: text("refresh_token"), id_token: text("id_token") })
    }

    /// Posts a form as this client, and returns the JSON of the response; null if it has none. The device authorization
    /// endpoint (RFC 8628) takes the same kind of request as the token endpoint.
    ///
    /// # Errors
    /// Fails as [`Self::request`] does, but needs no access token.
    pub async fn post(&self, form: &[(&str, &str)]) -> Result<Value, EndpointError> {
        let request = self.build_request(form).map_err(|error| EndpointError::new(error, true))?;
        let client = HttpClient::external(self.tls.as_ref().map(Tls::client_config), TIMEOUT);
        let response = client.send(request, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|error| EndpointError::new(error.to_string(), false))?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let status = response.status();
        if status.is_success() {
            return Ok(body);
        }
        // Only the code: the description of some providers repeats the secret.
        let is_code = |code: &&str| code.len() <= 64 && code.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_');
        let code = body["error"].as_str().filter(is_code);
        let suffix = code.map_or_default(|code| format!(" ({code})"));
        let reason = format!("{} responded with {status}{suffix}", printable(&self.url));
        let is_permanent = matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED);
        Err(EndpointError { error: TokenError { reason, is_permanent }, code: code.map(str::to_owned) })
    }

    fn build_request(&self, grant: &[(&str, &str)]) -> Result<Request<Bytes>, String> {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(grant);
        let mut request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json");
        if let Some(secret) = &self.client_secret {
            let encode = |text: &str| -> String {
                if self.encodes_header {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect()
                } else {
                    text.into()
                }
            };
            let credentials = STANDARD.encode(format!("{}:{}", encode(&self.client_id), encode(secret)));
            request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
        } else {
            form.append_pair("client_id", &self.client_id);
        }
        request.body(form.finish().into()).map_err(|error| error.to_string())
    }
}

/// How the next access token is requested.
enum Grant {
    ClientCredentials { scope: Option<String> },
    RefreshToken(Option<String>),
}

/// The times are of the wall clock, which also advances while a laptop sleeps.
struct CachedToken {
    token: String,
    renew: SystemTime,
    expires: SystemTime,
}

impl CachedToken {
    fn new(token: String, lifetime: Option<Duration>) -> Self {
        let (renew, expires) = renewal_times(lifetime);
        Self { token, renew, expires }
    }
}

/// Keeps an access token, and requests the next one when a connection needs it after 80 % of its lifetime. If that
/// fails, the current token stays in use until it expires.
pub struct RenewedToken {
    endpoint: TokenEndpoint,
    /// Locked during a request: providers may accept a refresh token only once.
    state: Arc<Mutex<Renewal>>,
}

struct Renewal {
    grant: Grant,
    cached: Option<CachedToken>,
}

impl RenewedToken {
    /// Requests tokens for the client itself (RFC 6749, section 4.4).
    pub fn of_client(endpoint: TokenEndpoint, scope: Option<String>) -> Self {
        let state = Renewal { grant: Grant::ClientCredentials { scope }, cached: None };
        Self { endpoint, state: Arc::new(Mutex::new(state)) }
    }

    /// Starts with the tokens of a user, and renews them with the refresh token (RFC 6749, section 6).
    pub fn of_user(endpoint: TokenEndpoint, tokens: Tokens) -> Self {
        let cached = Some(CachedToken::new(tokens.access_token, tokens.lifetime));
        let state = Renewal { grant: Grant::RefreshToken(tokens.refresh_token), cached };
        Self { endpoint, state: Arc::new(Mutex::new(state)) }
    }
}

impl TokenSource for RenewedToken {
    fn token(&self) -> TokenFuture<'_> {
        Box::pin(async {
            let mut state = Arc::clone(&self.state).lock_owned().await;
            if let Some(cached) = state.cached.as_ref().filter(|cached| SystemTime::now() < cached.renew) {
                return Ok(cached.token.clone());
            }
            // A task, so that a cancelled caller does not lose the response with the next refresh token.
            let endpoint = self.endpoint.clone();
            let renewed = tokio::spawn(async move { state.renew(&endpoint).await }).await;
            renewed.unwrap_or_else(|error| Err(TokenError { reason: error.to_string(), is_permanent: false }))
        })
    }
}

impl Renewal {
    async fn renew(&mut self, endpoint: &TokenEndpoint) -> Result<String, TokenError> {
        let requested = match &self.grant {
            Grant::ClientCredentials { scope } => {
                let mut grant = vec![("grant_type", "client_credentials")];
                grant.extend(scope.as_deref().map(|scope| ("scope", scope)));
                endpoint.request(&grant).await
            }
            Grant::RefreshToken(Some(token)) => {
                endpoint.request(&[("grant_type", "refresh_token"), ("refresh_token", token)]).await
            }
            Grant::RefreshToken(None) => {
                let reason = "the token has expired, and the provider has issued no refresh token".to_owned();
                Err(TokenError { reason, is_permanent: true })
            }
        };
        match requested {
            Ok(tokens) => {
                if let (Grant::RefreshToken(present), Some(next)) = (&mut self.grant, tokens.refresh_token) {
                    *present = Some(next);
                }
                self.cached = Some(CachedToken::new(tokens.access_token.clone(), tokens.lifetime));
                Ok(tokens.access_token)
            }
            Err(error) => {
                let now = SystemTime::now();
                let cached = self.cached.as_mut().filter(|cached| now < cached.expires).ok_or(error)?;
                cached.renew = cached.expires.min(now + RENEWAL_PAUSE);
                Ok(cached.token.clone())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;

    /// Sends these responses, and returns the requests.
    async fn provider(responses: &'static [(u16, &str)]) -> (TokenEndpoint, JoinHandle<Vec<String>>) {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token?key=secret", socket.local_addr().unwrap()).parse().unwrap();
        let requests = tokio::spawn(async move {
            let mut requests = Vec::new();
            for (status, body) in responses {
                let (mut stream, mut request) = (socket.accept().await.unwrap().0, Vec::new());
                while !String::from_utf8_lossy(&request).contains("grant_type") {
                    assert!(stream.read_buf(&mut request).await.unwrap() > 0);
                }
                let response = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                stream.write_all(response.as_bytes()).await.unwrap();
                requests.push(String::from_utf8(request).unwrap());
            }
            requests
        });
        let client_secret = Some("a secret".to_owned());
        (TokenEndpoint { url, tls: None, client_id: "id".into(), client_secret, encodes_header: true }, requests)
    }

    async fn age(source: &RenewedToken, has_expired: bool) {
        let mut state = source.state.lock().await;
        let cached = state.cached.as_mut().unwrap();
        cached.renew = UNIX_EPOCH;
        if has_expired {
            cached.expires = UNIX_EPOCH;
        }
    }

    #[tokio::test]
    async fn a_token_is_cached_and_outlasts_a_failed_renewal() {
        let (endpoint, requests) = provider(&[
            (200, r#"{"access_token":"one","expires_in":3600}"#),
            (503, ""),
            (200, r#"{"access_token":"two","expires_in":18446744073709551615}"#),
            (401, r#"{"error":"invalid_client","error_description":"a secret is wrong"}"#),
        ])
        .await;
        let source = RenewedToken::of_client(endpoint, Some("a b".into()));
        assert_eq!([source.token().await.unwrap(), source.token().await.unwrap()], ["one", "one"]);
        for expected in ["one", "two"] {
            age(&source, false).await;
            assert_eq!([source.token().await.unwrap(), source.token().await.unwrap()], [expected; 2]);
        }
        age(&source, true).await;
        let error = source.token().await.unwrap_err();
        assert!(error.is_permanent && error.reason.contains("invalid_client"), "{error}");
        assert!(!format!("{error} {:?}", source.endpoint).contains("secret"), "{error}");
        let request = &requests.await.unwrap()[0];
        assert!(request.starts_with("POST /token?key=secret HTTP/1.1\r\n"), "{request}");
        assert!(request.contains(&format!("Basic {}\r\n", STANDARD.encode("id:a+secret"))), "{request}");
        assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=a+b"), "{request}");
    }

    #[tokio::test]
    async fn each_renewal_uses_the_latest_refresh_token() {
        let (endpoint, requests) = provider(&[
            (200, r#"{"access_token":"two","refresh_token":"second"}"#),
            (200, r#"{"access_token":"three"}"#),
            (200, r#"{"access_token":"four"}"#),
        ])
        .await;
        let refresh_token = Some("first".to_owned());
        let tokens = Tokens { access_token: "one".into(), lifetime: None, refresh_token, id_token: None };
        let source = RenewedToken::of_user(endpoint, tokens);
        for expected in ["two", "three", "four"] {
            age(&source, true).await;
            let (first, second) = tokio::join!(source.token(), source.token());
            assert_eq!([first.unwrap(), second.unwrap()], [expected; 2]);
        }
        let requests = requests.await.unwrap();
        let used: Vec<&str> = requests.iter().map(|request| request.rsplit('=').next().unwrap()).collect();
        assert_eq!(used, ["first", "second", "second"]);
    }
}
