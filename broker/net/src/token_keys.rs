// SPDX-License-Identifier: Apache-2.0
//! Fetches the keys of an OAuth provider from its JWKS URL (`RefreshingHttpsJwks`): at startup, periodically, and when
//! a token names an unknown key. If a fetch fails, the current keys stay in use. If the first one fails, the keys of the
//! previous run are used.
mod stored;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_disk::{Disk, read_small_file};
pub use odradek_http::Uri;
use odradek_http::header::{ACCEPT, AUTHORIZATION};
use odradek_http::{HttpClient, Request, StatusCode, printable};
use odradek_platform::clock::Clock;
use odradek_platform::threads::on_blocking_thread;
use odradek_security::sasl::TokenVerifier;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::authorities::trusting_file;

/// Maximum size of the keys; the largest public sets have some 20 KB.
const MAX_BYTES: usize = 1024 * 1024;
/// Timeout of a fetch. Clients may wait for it, and have 10 s to authenticate themselves.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between a fetch and another one because of an unknown key. Anybody can send tokens with unknown keys.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

type FetchError = Box<dyn std::error::Error + Send + Sync>;

/// Where a provider describes itself (OpenID Connect Discovery, section 4).
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// How the keys are found. All URLs have the scheme `http` or `https`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyLocation {
    /// `sasl.oauthbearer.jwks.endpoint.url`
    KeySet(Uri),
    /// The discovery document of this issuer names their URL.
    Issuer(String),
    /// The API server of Kubernetes has them, and names their issuer. Each ServiceAccount may read both.
    ApiServer {
        /// Without a path.
        url: String,
        /// The file with the broker's own token, which the kubelet renews.
        token: PathBuf,
    },
}

impl KeyLocation {
    /// The provider, without any secret.
    fn describe(&self) -> String {
        match self {
            Self::KeySet(url) => printable(url),
            Self::Issuer(url) | Self::ApiServer { url, .. } => url.clone(),
        }
    }
}

/// What a provider has sent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ProviderKeys {
    /// Only from the API server. The issuer of another provider is configured.
    issuer: Option<String>,
    key_set: String,
}

/// Where the keys are, and when to fetch them.
#[derive(Debug, Clone)]
pub struct KeyEndpoint {
    pub location: KeyLocation,
    /// The file in which the last keys are kept.
    pub stored: PathBuf,
    /// File with the authorities that sign the certificate of the endpoint.
    pub authorities: PathBuf,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh: Duration,
    /// `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`
    pub min_back_off: Duration,
    /// `sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms`
    pub max_back_off: Duration,
}

#[derive(Debug)]
pub struct TokenKeys {
    endpoint: KeyEndpoint,
    verifier: Arc<TokenVerifier>,
    /// Changes when a client waits for a key.
    wanted: watch::Sender<()>,
    /// When the last fetch ended.
    fetched: watch::Sender<Option<Instant>>,
}

impl TokenKeys {
    /// Will fetch the keys for a verifier.
    pub fn new(endpoint: KeyEndpoint, verifier: Arc<TokenVerifier>) -> Self {
        Self { endpoint, verifier, wanted: watch::Sender::default(), fetched: watch::Sender::default() }
    }

    /// Fetches the keys again and again. Never returns.
    pub async fn keep_current(&self, disk: &Arc<dyn Disk>, clock: &dyn Clock) {
        let mut back_off = self.endpoint.min_back_off;
        let (mut last_error, mut last_stored) = (None, None::<(ProviderKeys, i64)>);
        let url = self.endpoint.location.describe();
        let mut wanted = self.wanted.subscribe();
        loop {
            let fetched = timeout(FETCH_TIMEOUT, Box::pin(self.fetch(disk))).await;
            let fetched = fetched.unwrap_or_else(|_| Err("not complete within 5 s".into()));
            let pause = match &fetched {
                Ok(_) => {
                    tracing::debug!(%url, "OAuth keys fetched");
                    (back_off, last_error) = (self.endpoint.min_back_off, None);
                    self.endpoint.refresh
                }
                Err(error) => {
                    let error = error.to_string();
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(%url, error, "cannot fetch OAuth keys; keeping the present ones");
                        last_error = Some(error);
                    }
                    if self.fetched.borrow().is_none() {
                        self.use_stored(disk, clock.now_ms()).await;
                    }
                    let pause = back_off;
                    back_off = (back_off * 2).min(self.endpoint.max_back_off);
                    pause
                }
            };
            wanted.mark_unchanged();
            self.fetched.send_replace(Some(Instant::now()));
            let now_ms = clock.now_ms();
            if let Ok(keys) = fetched
                && last_stored
                    .as_ref()
                    .is_none_or(|(last, at)| *last != keys || now_ms - at >= stored::REWRITE_AFTER_MS)
            {
                last_stored = self.store(disk, keys.clone(), now_ms).await.then_some((keys, now_ms));
            }
            let _ = timeout(pause, wanted.changed()).await;
        }
    }

    async fn use_stored(&self, disk: &Arc<dyn Disk>, now_ms: i64) {
        let (disk, path, url) = (Arc::clone(disk), self.endpoint.stored.clone(), self.endpoint.location.describe());
        let keys = on_blocking_thread(move || stored::read(disk.as_ref(), &path, &url, now_ms)).await;
        if keys.is_some_and(|keys| self.verifier.replace_provider(keys.key_set.as_bytes(), keys.issuer).is_ok()) {
            tracing::info!(url = self.endpoint.location.describe(), "using the OAuth keys of the previous run");
        }
    }

    /// Returns whether the keys are stored.
    async fn store(&self, disk: &Arc<dyn Disk>, keys: ProviderKeys, now_ms: i64) -> bool {
        let (disk, path, url) = (Arc::clone(disk), self.endpoint.stored.clone(), self.endpoint.location.describe());
        let written = on_blocking_thread(move || stored::write(disk.as_ref(), &path, &url, &keys, now_ms)).await;
        if let Err(error) = &written {
            tracing::warn!(%error, "cannot store the OAuth keys; after a restart, logins need the provider");
        }
        written.is_ok()
    }

    /// If the token in a client's message has an unknown key, fetches the keys again and waits for them. Does nothing
    /// if they were fetched a moment ago.
    pub async fn await_key(&self, message: &[u8]) {
        let mut fetched = self.fetched.subscribe();
        let is_recent = fetched.borrow_and_update().is_some_and(|at| at.elapsed() < MIN_INTERVAL);
        if is_recent || self.verifier.has_key_for(message) {
            return;
        }
        self.wanted.send_replace(());
        let _ = timeout(FETCH_TIMEOUT, fetched.changed()).await;
    }

    /// Fetches the keys, and gives them to the verifier.
    async fn fetch(&self, disk: &Arc<dyn Disk>) -> Result<ProviderKeys, FetchError> {
        let (url, issuer) = match &self.endpoint.location {
            KeyLocation::KeySet(url) => (url.clone(), None),
            KeyLocation::Issuer(issuer) => {
                let document = self.discover(disk, issuer).await?;
                if document["issuer"] != issuer.as_str() {
                    return Err(format!(
                        "the provider names its issuer {:.200}; set exactly that",
                        document["issuer"].to_string()
                    )
                    .into());
                }
                let url = document["jwks_uri"].as_str().ok_or("the discovery document has no jwks_uri")?;
                if issuer.starts_with("https://") && !url.starts_with("https://") {
                    return Err("the jwks_uri of the discovery document does not use https".into());
                }
                (url.parse()?, None)
            }
            // The document's own `jwks_uri` is for other networks, and must not get the broker's token.
            KeyLocation::ApiServer { url, .. } => {
                let issuer = self.discover(disk, url).await?["issuer"].as_str().map(str::to_owned);
                (format!("{url}/openid/v1/jwks").parse()?, Some(issuer.ok_or("the API server names no issuer")?))
            }
        };
        let key_set = String::from_utf8(self.get(disk, &url).await?.into())?;
        self.verifier.replace_provider(key_set.as_bytes(), issuer.clone())?;
        Ok(ProviderKeys { issuer, key_set })
    }

    async fn discover(&self, disk: &Arc<dyn Disk>, base: &str) -> Result<Value, FetchError> {
        let url = format!("{}{DISCOVERY_PATH}", base.trim_end_matches('/')).parse()?;
        Ok(serde_json::from_slice(&self.get(disk, &url).await?)?)
    }

    /// Uses a new connection, and reads the authorities and the token each time, since fetches are rare. A provider is reached
    /// through a proxy if the environment names one. Redirects are errors.
    async fn get(&self, disk: &Arc<dyn Disk>, url: &Uri) -> Result<Bytes, FetchError> {
        let tls = match url.scheme_str() {
            Some("https") => Some(trusting_file(disk, &self.endpoint.authorities, "set keysCa").await?),
            _ => None,
        };
        // The API server sends its keys only as the second type.
        let mut request = Request::get(url).header(ACCEPT, "application/json, application/jwk-set+json");
        let client = if let KeyLocation::ApiServer { token, .. } = &self.endpoint.location {
            let (disk, path) = (Arc::clone(disk), token.clone());
            let own = on_blocking_thread(move || read_small_file(disk.as_ref(), &path, MAX_BYTES)).await?;
            let own = own.ok_or_else(|| format!("the broker's own token {} is missing", token.display()))?;
            request = request.header(AUTHORIZATION, [b"Bearer ", own.trim_ascii()].concat());
            HttpClient::direct(tls, FETCH_TIMEOUT)
        } else {
            HttpClient::external(tls, FETCH_TIMEOUT)
        };
        let response = client.start(request.body(Bytes::new())?, false).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("{} has responded with the status {}", printable(url), response.status()).into());
        }
        Ok(response.read(MAX_BYTES).await?.into_body())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "the tasks of a test end with it")]
    use std::path::Path;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use odradek_disk::{OpenMode, SimulatedDisk};
    use odradek_security::sasl::TokenSettings;
    use rcgen::{CertificateParams, KeyPair};
    use rustls::ServerConfig;
    use rustls::crypto::aws_lc_rs;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// A message with a token whose header is `{"alg":"EdDSA","kid":"one"}`, or `"two"`.
    const ONE: &[u8] = b"n,,\x01auth=Bearer eyJhbGciOiJFZERTQSIsImtpZCI6Im9uZSJ9.e30.AA\x01\x01";
    const TWO: &[u8] = b"n,,\x01auth=Bearer eyJhbGciOiJFZERTQSIsImtpZCI6InR3byJ9.e30.AA\x01\x01";

    #[derive(Debug)]
    struct FixedClock(i64);

    impl Clock for FixedClock {
        fn now_ms(&self) -> i64 {
            self.0
        }

        fn monotonic(&self) -> odradek_model::MonotonicTime {
            odradek_model::MonotonicTime(self.0)
        }
    }

    fn keys(id: &str) -> String {
        let key = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{key}","kid":"{id}"}}]}}"#)
    }

    fn response(status: &str, body: &str) -> String {
        format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn token_keys(url: &str) -> Arc<TokenKeys> {
        keys_at(KeyLocation::KeySet(url.parse().unwrap()))
    }

    fn keys_at(location: KeyLocation) -> Arc<TokenKeys> {
        let settings = TokenSettings {
            allow_unverified_issuer: true,
            allow_unverified_audience: true,
            ..TokenSettings::default()
        };
        let endpoint = KeyEndpoint {
            location,
            stored: "/d/keys.json".into(),
            authorities: "/d/ca.crt".into(),
            refresh: Duration::from_hours(1),
            min_back_off: Duration::from_millis(10),
            max_back_off: Duration::from_millis(20),
        };
        Arc::new(TokenKeys::new(endpoint, Arc::new(TokenVerifier::new(settings).unwrap())))
    }

    fn disk(authorities: &[u8]) -> Arc<dyn Disk> {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/d")).unwrap();
        disk.open(Path::new("/d/ca.crt"), OpenMode::CreateNew).unwrap().write_at(authorities, 0).unwrap();
        Arc::new(disk)
    }

    /// Answers requests with these responses, the last one again and again. Returns its port, and the number of
    /// requests.
    async fn serve(responses: Vec<String>) -> (u16, Arc<AtomicUsize>) {
        serve_on(TcpListener::bind("127.0.0.1:0").await.unwrap(), responses)
    }

    fn serve_on(socket: TcpListener, responses: Vec<String>) -> (u16, Arc<AtomicUsize>) {
        let (port, requests) = (socket.local_addr().unwrap().port(), Arc::<AtomicUsize>::default());
        let count = Arc::clone(&requests);
        tokio::spawn(async move {
            loop {
                let mut stream = socket.accept().await.unwrap().0;
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                let number = count.fetch_add(1, Ordering::Relaxed).min(responses.len() - 1);
                stream.write_all(responses[number].as_bytes()).await.unwrap();
            }
        });
        (port, requests)
    }

    async fn until(what: &str, condition: impl Fn() -> bool) {
        let begun = std::time::Instant::now();
        while !condition() {
            assert!(begun.elapsed() < Duration::from_mins(1), "{what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn failures_are_retried_and_leave_the_keys_in_use() {
        let too_large = response("200 OK", &format!("{}{}", keys("two"), " ".repeat(MAX_BYTES)));
        let responses =
            vec![response("500 Internal", ""), response("200 OK", "[]"), too_large, response("200 OK", &keys("one"))];
        let (port, requests) = serve(responses).await;
        let keys = token_keys(&format!("http://127.0.0.1:{port}/keys?a=b"));
        let (task, disk) = (Arc::clone(&keys), disk(b""));
        tokio::spawn(async move { task.keep_current(&disk, &FixedClock(0)).await });
        until("a key", || keys.verifier.has_key_for(ONE)).await;
        assert!(!keys.verifier.has_key_for(TWO));
        assert_eq!(requests.load(Ordering::Relaxed), 4);
        // A client that sends unknown keys causes no fetches for a while.
        for _ in 0..3 {
            keys.await_key(TWO).await;
        }
        assert_eq!(requests.load(Ordering::Relaxed), 4);
    }

    #[tokio::test]
    async fn an_unknown_key_is_fetched_while_its_client_waits() {
        let responses = ["one", "two"].map(|id| response("200 OK", &keys(id)));
        let (port, requests) = serve(responses.to_vec()).await;
        let keys = token_keys(&format!("http://127.0.0.1:{port}"));
        let (task, disk) = (Arc::clone(&keys), disk(b""));
        tokio::spawn(async move { task.keep_current(&disk, &FixedClock(0)).await });
        until("a key", || keys.verifier.has_key_for(ONE)).await;
        keys.fetched.send_replace(Instant::now().checked_sub(MIN_INTERVAL));
        keys.await_key(ONE).await;
        assert_eq!(requests.load(Ordering::Relaxed), 1);
        tokio::join!(keys.await_key(TWO), keys.await_key(TWO));
        assert!(keys.verifier.has_key_for(TWO) && !keys.verifier.has_key_for(ONE));
        assert_eq!(requests.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_restart_during_an_outage_uses_the_recent_keys_of_the_same_provider() {
        const DAY_MS: i64 = 24 * 3_600_000;
        let (port, _) = serve(vec![response("200 OK", &keys("one")), response("503 Unavailable", "")]).await;
        let disk = disk(b"");
        let knows_key = async |path: &str, now_ms| {
            let (keys, clock) = (token_keys(&format!("http://127.0.0.1:{port}/{path}")), FixedClock(now_ms));
            let is_done = || keys.fetched.borrow().is_some() && disk.exists(Path::new("/d/keys.json")).unwrap();
            tokio::select! {
                () = keys.keep_current(&disk, &clock) => unreachable!(),
                () = until("a fetch", is_done) => keys.verifier.has_key_for(ONE),
            }
        };
        assert!(knows_key("keys", 0).await);
        assert!(knows_key("keys", 2 * DAY_MS).await);
        assert!(!knows_key("keys", 4 * DAY_MS).await);
        assert!(!knows_key("other", 0).await);
        odradek_disk::write_file_durably(disk.as_ref(), Path::new("/d/keys.json"), b"{").unwrap();
        assert!(!knows_key("keys", 0).await);
    }

    #[tokio::test]
    async fn the_discovery_document_must_name_the_configured_issuer() {
        let (keys_port, _) = serve(vec![response("200 OK", &keys("one"))]).await;
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/realms/a", socket.local_addr().unwrap());
        let document = format!(r#"{{"issuer":"{issuer}","jwks_uri":"http://127.0.0.1:{keys_port}/"}}"#);
        serve_on(socket, vec![response("200 OK", &document)]);
        let keys = keys_at(KeyLocation::Issuer(issuer.clone()));
        keys.fetch(&disk(b"")).await.unwrap();
        assert!(keys.verifier.has_key_for(ONE));
        let error = keys_at(KeyLocation::Issuer(format!("{issuer}/"))).fetch(&disk(b"")).await.unwrap_err();
        assert!(error.to_string().contains("set exactly that"), "{error}");
    }

    #[tokio::test]
    async fn the_endpoint_needs_a_certificate_of_the_authorities() {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let private = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = config.with_no_client_auth().with_single_cert(vec![certificate.der().clone()], private).unwrap();
        let (acceptor, socket) = (TlsAcceptor::from(Arc::new(config)), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            loop {
                let Ok(mut stream) = acceptor.accept(socket.accept().await.unwrap().0).await else { continue };
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                stream.write_all(response("200 OK", &keys("one")).as_bytes()).await.unwrap();
                stream.flush().await.unwrap();
            }
        });
        let other =
            CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&KeyPair::generate().unwrap());
        let fetch = async |host: &str, authority: String| {
            let keys = token_keys(&format!("https://{host}:{port}/"));
            keys.fetch(&disk(authority.as_bytes())).await.map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(fetch("localhost", certificate.pem()).await, Ok(()));
        for (host, authority, word) in [
            ("localhost", other.unwrap().pem(), "certificate"),
            ("127.0.0.1", certificate.pem(), "certificate"),
            ("localhost", String::new(), "keysCa"),
        ] {
            let error = fetch(host, authority).await.unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }
}
