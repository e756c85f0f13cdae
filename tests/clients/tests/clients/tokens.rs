// SPDX-License-Identifier: Apache-2.0
//! OAUTHBEARER: the Java client with signed tokens in a file. The librdkafka of these tests and of kcat cannot send
//! signed tokens without a server that issues them.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::tools::TOPICS;
use odradek_client_tests::{JavaTools, Process, ToolRun, openssl, ports, program};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const ISSUER: &str = "https://id.example";
/// Timeout until the broker uses changed keys. It reads the file every two seconds, and fetches unknown keys every
/// ten.
const KEYS_TIMEOUT: Duration = Duration::from_secs(30);

/// Base64 with the alphabet for URLs and without padding.
fn base64_url(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let digits = |chunk: &[u8]| {
        let byte = |index: usize| chunk.get(index).copied().unwrap_or(0);
        let word = u32::from_be_bytes([0, byte(0), byte(1), byte(2)]);
        (0..=chunk.len()).map(|digit| char::from(DIGITS[(word >> (18 - 6 * digit)) as usize % 64])).collect::<String>()
    };
    bytes.chunks(3).map(digits).collect()
}

/// The keys of an OAuth provider. The files of a key begin with its id.
struct Provider<'a> {
    folder: &'a Path,
}

impl Provider<'_> {
    /// Makes a key, and returns its public part.
    fn make_key(&self, id: &str) -> Result<Value> {
        let (key, modulus) = (format!("{id}.pem"), format!("{id}.modulus"));
        openssl(&["genrsa", "-out", &key, "2048"], self.folder)?;
        openssl(&["rsa", "-in", &key, "-noout", "-modulus", "-out", &modulus], self.folder)?;
        let text = std::fs::read_to_string(self.folder.join(modulus))?;
        let digits = text.trim().strip_prefix("Modulus=").context("a modulus")?;
        let byte = |index: usize| u8::from_str_radix(&digits[index..index + 2], 16);
        let modulus: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect::<Result<_, _>>()?;
        Ok(json!({"kty": "RSA", "kid": id, "use": "sig", "alg": "RS256", "n": base64_url(&modulus), "e": "AQAB"}))
    }

    /// Replaces the file with the keys.
    fn publish(&self, keys: &[&Value]) -> Result<()> {
        let new = self.folder.join("new.json");
        std::fs::write(&new, json!({"keys": keys}).to_string())?;
        Ok(std::fs::rename(new, self.folder.join("keys.json"))?)
    }

    /// Writes a token that is valid for an hour.
    fn write_token(&self, key: &str, audience: &str) -> Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() as i64;
        let header = json!({"alg": "RS256", "kid": key}).to_string();
        let claims = json!({
            "iss": ISSUER, "aud": audience, "sub": "alice", "scope": "kafka", "iat": now - 100, "exp": now + 3600,
        });
        let signed = format!("{}.{}", base64_url(header.as_bytes()), base64_url(claims.to_string().as_bytes()));
        std::fs::write(self.folder.join("signed"), &signed)?;
        let key = format!("{key}.pem");
        openssl(&["dgst", "-sha256", "-sign", &key, "-out", "signature", "signed"], self.folder)?;
        let signature = base64_url(&std::fs::read(self.folder.join("signature"))?);
        Ok(std::fs::write(self.folder.join("token"), format!("{signed}.{signature}"))?)
    }
}

/// A broker that accepts tokens, and a client's settings.
pub(crate) struct TokenBroker {
    pub(crate) process: Process,
    pub(crate) address: String,
    /// Where the clients find their token.
    url: String,
    pub(crate) properties: PathBuf,
}

impl TokenBroker {
    /// `keys` is the file or the URL with the keys of the provider.
    fn start(folder: &Path, keys: &str) -> Result<Self> {
        let [port] = ports::free()?;
        let address = format!("127.0.0.1:{port}");
        let tokens = json!({"keys": keys, "issuer": ISSUER, "audience": ["kafka"]});
        let config = json!({
            "clusterId": "tokens",
            "brokerId": 0,
            "dataFolder": folder.join("data"),
            "listeners": [{
                "name": "tokens",
                "bind": address,
                "sasl": {"mechanisms": ["OAUTHBEARER"], "oauthBearer": tokens},
            }],
        });
        // JSON is YAML.
        let config_file = folder.join("broker.yaml");
        std::fs::write(&config_file, config.to_string())?;
        let mut command = Command::new(program("odradek-broker", "ODRADEK_BROKER_BIN")?);
        command.args(["run", "--config"]).arg(&config_file);
        let process = Process::start("odradek-broker", command, &folder.join("log"))?;

        let url = format!("file://{}", folder.join("token").display());
        let classes = "org.apache.kafka.common.security.oauthbearer";
        let properties = folder.join("client.properties");
        let text = [
            &format!("bootstrap.servers={address}"),
            "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=OAUTHBEARER",
            &format!("sasl.jaas.config={classes}.OAuthBearerLoginModule required;"),
            &format!("sasl.login.callback.handler.class={classes}.OAuthBearerLoginCallbackHandler"),
            &format!("sasl.oauthbearer.token.endpoint.url={url}"),
        ];
        std::fs::write(&properties, text.join("\n"))?;
        Ok(Self { process, address, url, properties })
    }

    /// Starts a broker, and makes a token that it accepts.
    pub(crate) fn start_with_token(folder: &Path) -> Result<Self> {
        let provider = Provider { folder };
        let key = provider.make_key("only")?;
        provider.publish(&[&key])?;
        provider.write_token("only", "kafka")?;
        Self::start(folder, &folder.join("keys.json").display().to_string())
    }
}

/// Answers each HTTP request with the file of the keys, until the process ends. Returns the URL.
fn serve_keys(folder: &Path) -> Result<String> {
    let (socket, file) = (TcpListener::bind("127.0.0.1:0")?, folder.join("keys.json"));
    let url = format!("http://{}/keys", socket.local_addr()?);
    std::thread::spawn(move || {
        for mut stream in socket.incoming().flatten() {
            let keys = std::fs::read_to_string(&file).unwrap_or_default();
            let _ = stream.read(&mut [0; 4096]);
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
        }
    });
    Ok(url)
}

#[test]
fn java_clients_authenticate_themselves_by_tokens() -> Result<()> {
    check_tokens(|folder| Ok(folder.join("keys.json").display().to_string()))
}

#[test]
fn the_keys_for_tokens_are_fetched() -> Result<()> {
    check_tokens(serve_keys)
}

/// `source` returns the file or the URL with the keys of the provider.
fn check_tokens(source: impl Fn(&Path) -> Result<String>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let provider = Provider { folder: folder.path() };
    let (first, second) = (provider.make_key("first")?, provider.make_key("second")?);
    provider.publish(&[&first])?;
    provider.write_token("first", "kafka")?;

    let keys = source(folder.path())?;
    let TokenBroker { process: broker, address, url, properties } = TokenBroker::start(folder.path(), &keys)?;
    let mut tools = JavaTools::start_with(&[&format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")])?;
    let properties = properties.to_string_lossy().into_owned();
    let mut list_topics = || -> Result<ToolRun> {
        tools.run(TOPICS, &["--bootstrap-server", &address, "--command-config", &properties, "--list"], "")
    };
    let is_refused = |run: &ToolRun| run.status != 0 && run.stderr.contains("SaslAuthenticationException");
    let run = list_topics()?;
    ensure!(run.status == 0, "{run:?}\n{}", broker.log_tail());
    provider.write_token("first", "other")?;
    ensure!(is_refused(&list_topics()?), "a token for another service was accepted");

    // The provider changes its key.
    provider.write_token("second", "kafka")?;
    ensure!(is_refused(&list_topics()?), "a token with an unknown key was accepted");
    provider.publish(&[&first, &second])?;
    let deadline = Instant::now() + KEYS_TIMEOUT;
    while list_topics()?.status != 0 {
        ensure!(Instant::now() < deadline, "the new key is not used: {}", broker.log_tail());
    }
    Ok(())
}
