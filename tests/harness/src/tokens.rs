// SPDX-License-Identifier: Apache-2.0
//! A small OpenID provider, and a broker that accepts its tokens.

use crate::broker_builder::BrokerBuilder;
use crate::certificates::{Ca, Validity};
use crate::ports;
use crate::process::Process;
use crate::test_folder::TestFolder;
use crate::wait::TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

/// Lifetime of the access token for an authorization code: short, so that a test sees it refreshed.
pub const FIRST_TOKEN_LIFETIME: Duration = Duration::from_secs(20);
const TOKEN_LIFETIME: Duration = Duration::from_hours(1);

/// Parameters of a query or a form. Decodes only what the tests send.
pub fn parameters(text: &str) -> BTreeMap<String, String> {
    let decode = |value: &str| value.replace("%3A", ":").replace("%2F", "/").replace('+', " ");
    text.split('&').filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.into(), decode(value))).collect()
}

/// A key that signs tokens.
pub struct SigningKey {
    pair: Pair,
    /// The public part as a JSON Web Key (RFC 7517).
    public: Value,
}

enum Pair {
    Rsa(RsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl SigningKey {
    /// A new key for the algorithm RS256.
    pub fn rsa(id: &str) -> Result<Self> {
        let pair = RsaKeyPair::generate(KeySize::Rsa2048)?;
        let modulus = URL_SAFE_NO_PAD.encode(pair.public_key().modulus().big_endian_without_leading_zero());
        let public = json!({"kty": "RSA", "kid": id, "use": "sig", "alg": "RS256", "n": modulus, "e": "AQAB"});
        Ok(Self { pair: Pair::Rsa(pair), public })
    }

    /// A new key for the algorithm EdDSA.
    pub fn ed25519(id: &str) -> Result<Self> {
        let pair = Ed25519KeyPair::generate()?;
        let public = json!({"kty": "OKP", "crv": "Ed25519", "kid": id, "x": URL_SAFE_NO_PAD.encode(pair.public_key())});
        Ok(Self { pair: Pair::Ed25519(pair), public })
    }

    fn sign(&self, claims: &Value) -> Result<String> {
        let algorithm = if matches!(self.pair, Pair::Rsa(_)) { "RS256" } else { "EdDSA" };
        let header = json!({"alg": algorithm, "kid": self.public["kid"]});
        let signed = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = match &self.pair {
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature)?;
                signature
            }
            Pair::Ed25519(pair) => pair.sign(signed.as_bytes()).as_ref().to_vec(),
        };
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// Where a broker reads the public keys of the provider.
#[derive(Clone, Copy, Debug)]
pub enum KeySource {
    /// A file in the provider's folder.
    File,
    /// The provider's HTTP server.
    Url,
}

/// An OpenID provider with the user `alice` and the client `app`, whose secret is `hunter2`. The public client `odradek-cli`
/// can use the device flow, which the user confirms at once. That token has her `email` and the group `team-a`.
pub struct TokenProvider {
    /// Also the URL of the HTTP server.
    pub issuer: String,
    /// The parameters of the authorization request that the code `granted` belongs to.
    pub authorized: Mutex<Option<BTreeMap<String, String>>>,
    /// The grant types of the requests that got a token.
    pub grants: Mutex<Vec<String>>,
    /// The number of requests for the published keys.
    pub key_requests: AtomicU64,
    key: SigningKey,
    folder: TestFolder,
}

impl TokenProvider {
    /// Publishes `key`, and serves until the result is dropped.
    pub fn start(key: SigningKey) -> Result<Arc<Self>> {
        Self::start_on(Ipv4Addr::LOCALHOST, None, key)
    }

    /// As [`Self::start`], on another address of this machine, and with HTTPS if there is a CA for its certificate.
    pub fn start_on(address: Ipv4Addr, ca: Option<&Ca>, key: SigningKey) -> Result<Arc<Self>> {
        let tls = ca.map(|ca| tls_config(ca, address)).transpose()?;
        let socket = TcpListener::bind((address, 0))?;
        let issuer = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, socket.local_addr()?);
        let folder = TestFolder::create()?;
        let (authorized, grants, key_requests) = Default::default();
        let provider = Arc::new(Self { issuer, authorized, grants, key_requests, key, folder });
        provider.publish(&[])?;
        let server = Arc::downgrade(&provider);
        std::thread::spawn(move || {
            for stream in socket.incoming().flatten() {
                let Some(server) = server.upgrade() else { break };
                // The client reports a failed request.
                let _ = server.accept(stream, tls.as_ref());
            }
        });
        Ok(provider)
    }

    /// A temporary folder, also for the files of clients.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The file with the published keys (JWKS).
    pub fn keys_file(&self) -> PathBuf {
        self.folder().join("keys.json")
    }

    /// Replaces the published keys by the provider's own and `others`.
    pub fn publish(&self, others: &[&SigningKey]) -> Result<()> {
        let keys: Vec<_> = std::iter::once(&self.key.public).chain(others.iter().map(|key| &key.public)).collect();
        let new = self.folder().join("new.json");
        std::fs::write(&new, json!({"keys": keys}).to_string())?;
        Ok(std::fs::rename(new, self.keys_file())?)
    }

    /// A token that is valid for an hour.
    pub fn token(&self, audience: &str) -> Result<String> {
        self.token_signed_by(&self.key, audience)
    }

    /// As [`Self::token`], with another key than the provider's own.
    pub fn token_signed_by(&self, key: &SigningKey, audience: &str) -> Result<String> {
        key.sign(&self.claims(audience, TOKEN_LIFETIME, "")?)
    }

    /// As [`Self::token`] for the audience `kafka`, with other or further claims.
    pub fn token_with(&self, changes: &Value) -> Result<String> {
        let mut claims = self.claims("kafka", TOKEN_LIFETIME, "")?;
        for (name, value) in changes.as_object().context("claims are an object")? {
            claims[name] = value.clone();
        }
        self.key.sign(&claims)
    }

    fn claims(&self, audience: &str, lifetime: Duration, nonce: &str) -> Result<Value> {
        let now = UNIX_EPOCH.elapsed()?.as_secs();
        Ok(json!({
            "iss": self.issuer, "aud": audience, "sub": "alice", "preferred_username": "Alice A.", "scope": "kafka",
            "nonce": nonce, "iat": now, "exp": now + lifetime.as_secs(),
        }))
    }

    /// Starts a broker that accepts the tokens for the audience `kafka`. Returns it with its address when it listens.
    pub fn start_broker(&self, source: KeySource) -> Result<(Process, String)> {
        let [address] = ports::free()?.map(|port| format!("127.0.0.1:{port}"));
        let keys = match source {
            KeySource::File => self.keys_file().display().to_string(),
            KeySource::Url => format!("{}/keys", self.issuer),
        };
        let tokens = json!({"keys": keys, "issuer": self.issuer, "audience": ["kafka"]});
        let sasl = json!({"mechanisms": ["OAUTHBEARER"], "oauthBearer": tokens});
        let broker = BrokerBuilder::new(self.folder().join("broker"));
        broker.configure(json!({
            "clusterId": "tokens",
            "brokerId": 0,
            "listeners": [{"name": "tokens", "bind": address, "sasl": sasl}],
            "config": {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1"},
        }))?;
        let mut process = broker.start()?;
        process.eventually(TIMEOUT, || Ok(TcpStream::connect(&address)?))?;
        Ok((process, address))
    }

    fn accept(&self, stream: TcpStream, tls: Option<&Arc<ServerConfig>>) -> Result<()> {
        stream.set_read_timeout(Some(TIMEOUT))?;
        match tls {
            Some(config) => self.serve(StreamOwned::new(ServerConnection::new(Arc::clone(config))?, stream)),
            None => self.serve(stream),
        }
    }

    fn serve(&self, mut stream: impl Read + Write) -> Result<()> {
        let mut reader = BufReader::new(&mut stream);
        let head: Vec<String> =
            (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let mut body = String::new();
        reader.take(header("content-length: ").parse().unwrap_or(0)).read_to_string(&mut body)?;
        let request = head.first().context("no request")?;
        let (status, response) = if request.starts_with("GET /.well-known/openid-configuration ") {
            let url = |path| format!("{}/{path}", self.issuer);
            let document = json!({
                "issuer": self.issuer, "jwks_uri": url("keys"), "authorization_endpoint": url("authorize"),
                "device_authorization_endpoint": url("device"), "token_endpoint": url("token"),
            });
            (200, document)
        } else if request.starts_with("POST /device ") {
            let page = format!("{}/device", self.issuer);
            let codes = json!({
                "device_code": "confirmed", "user_code": "WDJB-MJHT", "verification_uri": page, "interval": 1, "expires_in": 600,
            });
            (200, codes)
        } else if body.contains("client_id=odradek-cli") && body.contains("device_code=confirmed") {
            let person = json!({"email": "alice@example.com", "groups": ["team-a"]});
            (200, json!({"access_token": self.token_with(&person)?}))
        } else if request.starts_with("GET /keys ") || request.starts_with("GET /openid/v1/jwks ") {
            // With the second path, the provider can stand in for the API server of Kubernetes.
            self.key_requests.fetch_add(1, Ordering::Relaxed);
            (200, serde_json::from_slice(&std::fs::read(self.keys_file())?)?)
        } else if header("authorization: Basic ") != STANDARD.encode("app:hunter2") {
            (401, json!({"error": "invalid_client"}))
        } else {
            self.grant(&parameters(&body)).map_or((400, json!({"error": "invalid_grant"})), |tokens| (200, tokens))
        };
        let response = response.to_string();
        write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{response}", response.len())?;
        Ok(stream.flush()?)
    }

    fn grant(&self, form: &BTreeMap<String, String>) -> Result<Value> {
        let tokens = match form["grant_type"].as_str() {
            // The scope chooses the audience.
            "client_credentials" => json!({"access_token": self.token(&form["scope"])?}),
            "refresh_token" if form["refresh_token"] == "again" => json!({"access_token": self.token("kafka")?}),
            "authorization_code" if form["code"] == "granted" => {
                let request = self.authorized.lock().take();
                let request = request.context("the code is not authorized")?;
                let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes()));
                ensure!(challenge == request["code_challenge"] && form["redirect_uri"] == request["redirect_uri"]);
                let access_token = self.key.sign(&self.claims("kafka", FIRST_TOKEN_LIFETIME, "")?)?;
                let id_token = self.key.sign(&self.claims("app", TOKEN_LIFETIME, &request["nonce"])?)?;
                json!({"access_token": access_token, "id_token": id_token, "refresh_token": "again"})
            }
            other => bail!("invalid grant of type {other}"),
        };
        self.grants.lock().push(form["grant_type"].clone());
        Ok(tokens)
    }
}

fn tls_config(ca: &Ca, address: Ipv4Addr) -> Result<Arc<ServerConfig>> {
    let identity = ca.sign("provider", &[&address.to_string()], Validity::Always)?;
    let certificate = CertificateDer::from_pem_slice(identity.certificate.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes())?;
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?;
    Ok(Arc::new(builder.with_no_client_auth().with_single_cert(vec![certificate], key)?))
}
