// SPDX-License-Identifier: Apache-2.0
//! Fetches the keys of an OAuth provider from its JWKS URL (`RefreshingHttpsJwks`): at startup, periodically, and when
//! a token names an unknown key. If a fetch fails, the current keys stay in use.
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_disk::Disk;
pub use odradek_http::Uri;
use odradek_http::header::ACCEPT;
use odradek_http::{HttpClient, Request, StatusCode, printable};
use odradek_security::sasl::TokenVerifier;
use rustls::ClientConfig;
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

/// Where the keys are, and when to fetch them.
#[derive(Debug, Clone)]
pub struct KeyEndpoint {
    /// `sasl.oauthbearer.jwks.endpoint.url`, with the scheme `http` or `https`.
    pub url: Uri,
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
    pub async fn keep_current(&self, disk: &Arc<dyn Disk>) {
        let mut back_off = self.endpoint.min_back_off;
        let mut last_error = None;
        let url = printable(&self.endpoint.url);
        let mut wanted = self.wanted.subscribe();
        loop {
            let fetched = timeout(FETCH_TIMEOUT, Box::pin(self.fetch(disk))).await;
            let replaced = fetched.unwrap_or_else(|_| Err("not complete within 5 s".into()));
            let pause = match replaced {
                Ok(keys) => {
                    tracing::debug!(%url, keys, "OAuth keys fetched");
                    (back_off, last_error) = (self.endpoint.min_back_off, None);
                    self.endpoint.refresh
                }
                Err(error) => {
                    let error = error.to_string();
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(%url, error, "cannot fetch OAuth keys; keeping the present ones");
                        last_error = Some(error);
                    }
                    let pause = back_off;
                    back_off = (back_off * 2).min(self.endpoint.max_back_off);
                    pause
                }
            };
            wanted.mark_unchanged();
            self.fetched.send_replace(Some(Instant::now()));
            let _ = timeout(pause, wanted.changed()).await;
        }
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

    /// Uses a new connection, through a proxy if the environment names one. Redirects are errors.
    async fn fetch(&self, disk: &Arc<dyn Disk>) -> Result<usize, FetchError> {
        let url = &self.endpoint.url;
        let tls = if url.scheme_str() == Some("https") { Some(self.tls(disk).await?) } else { None };
        let client = HttpClient::external(tls, FETCH_TIMEOUT);
        let request = Request::get(url).header(ACCEPT, "application/json").body(Bytes::new())?;
        let response = client.start(request, false).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("the response has the status {}", response.status()).into());
        }
        let keys = response.read(MAX_BYTES).await?.into_body();
        Ok(self.verifier.replace_keys(&keys)?)
    }

    /// Reads the authorities each time, since fetches are rare.
    async fn tls(&self, disk: &Arc<dyn Disk>) -> Result<Arc<ClientConfig>, FetchError> {
        trusting_file(disk, &self.endpoint.authorities, "set keysCa").await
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

    fn keys(id: &str) -> String {
        let key = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{key}","kid":"{id}"}}]}}"#)
    }

    fn response(status: &str, body: &str) -> String {
        format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn token_keys(url: &str) -> Arc<TokenKeys> {
        let settings = TokenSettings {
            allow_unverified_issuer: true,
            allow_unverified_audience: true,
            ..TokenSettings::default()
        };
        let endpoint = KeyEndpoint {
            url: url.parse().unwrap(),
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
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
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
        tokio::spawn(async move { task.keep_current(&disk).await });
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
        tokio::spawn(async move { task.keep_current(&disk).await });
        until("a key", || keys.verifier.has_key_for(ONE)).await;
        keys.fetched.send_replace(Instant::now().checked_sub(MIN_INTERVAL));
        keys.await_key(ONE).await;
        assert_eq!(requests.load(Ordering::Relaxed), 1);
        tokio::join!(keys.await_key(TWO), keys.await_key(TWO));
        assert!(keys.verifier.has_key_for(TWO) && !keys.verifier.has_key_for(ONE));
        assert_eq!(requests.load(Ordering::Relaxed), 2);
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
            keys.fetch(&disk(authority.as_bytes())).await.map_err(|error| error.to_string())
        };
        assert_eq!(fetch("localhost", certificate.pem()).await, Ok(1));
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
