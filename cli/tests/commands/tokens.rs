// SPDX-License-Identifier: Apache-2.0
//! OAUTHBEARER: Kafka's settings in `--command-config`, against a broker that verifies the tokens of a small provider.
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use odradek_client_tests::{Process, openssl, ports, program};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::{Value, json};

use crate::security::{failure, run_with_config, use_all_commands};
use crate::wait_until;

/// Parameters of a query or a form. Decodes only what these tests send.
pub(crate) fn parameters(text: &str) -> BTreeMap<String, String> {
    let decode = |value: &str| value.replace("%3A", ":").replace("%2F", "/").replace('+', " ");
    text.split('&').filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.into(), decode(value))).collect()
}

/// An OpenID provider with the client `app`, whose secret is `hunter2`.
pub(crate) struct Provider {
    pub(crate) issuer: String,
    key: KeyPair,
    folder: tempfile::TempDir,
    /// The parameters of the authorization request that the code `granted` belongs to.
    pub(crate) authorized: Mutex<Option<BTreeMap<String, String>>>,
    /// The grant types of the requests that got a token.
    pub(crate) grants: Mutex<Vec<String>>,
}

impl Provider {
    /// Serves until the process ends.
    fn start() -> Arc<Self> {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let provider = Arc::new(Self {
            issuer: format!("http://{}", socket.local_addr().unwrap()),
            key: KeyPair::generate_for(&PKCS_ED25519).unwrap(),
            folder: tempfile::tempdir().unwrap(),
            authorized: Mutex::default(),
            grants: Mutex::default(),
        });
        let server = Arc::downgrade(&provider);
        std::thread::spawn(move || {
            socket.incoming().flatten().try_for_each(|stream| server.upgrade().map(|server| server.serve(stream)))
        });
        provider
    }

    /// A token of `alice`.
    pub(crate) fn token(&self, audience: &str, seconds: u64, nonce: &str) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let claims = json!({
            "iss": self.issuer, "aud": audience, "sub": "alice", "preferred_username": "Alice A.", "nonce": nonce,
            "iat": now, "exp": now + seconds,
        });
        let encode = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", encode(json!({"alg": "EdDSA", "kid": "only"})), encode(claims));
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes()).unwrap()))
    }

    fn serve(&self, mut stream: TcpStream) {
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> =
            (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let mut body = String::new();
        reader.take(header("content-length: ").parse().unwrap_or(0)).read_to_string(&mut body).unwrap();
        let url = |path: &str| format!("{}/{path}", self.issuer);
        let (status, response) = if head[0].starts_with("GET /.well-known/openid-configuration ") {
            (
                200,
                json!({"issuer": self.issuer, "authorization_endpoint": url("authorize"), "token_endpoint": url("token")}),
            )
        } else if header("authorization: Basic ") != STANDARD.encode("app:hunter2") {
            (401, json!({"error": "invalid_client"}))
        } else {
            self.grant(&parameters(&body)).map_or((400, json!({"error": "invalid_grant"})), |tokens| (200, tokens))
        };
        let response = response.to_string();
        let _ = write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{response}", response.len());
    }

    fn grant(&self, form: &BTreeMap<String, String>) -> Option<Value> {
        let tokens = match form["grant_type"].as_str() {
            // The scope chooses the audience.
            "client_credentials" => json!({"access_token": self.token(&form["scope"], 3600, "")}),
            "refresh_token" if form["refresh_token"] == "again" => {
                json!({"access_token": self.token("kafka", 3600, "")})
            }
            "authorization_code" if form["code"] == "granted" => {
                let request = self.authorized.lock().unwrap().take()?;
                let folder = self.folder.path();
                std::fs::write(folder.join("verifier"), &form["code_verifier"]).unwrap();
                openssl(&["dgst", "-sha256", "-binary", "-out", "challenge", "verifier"], folder).unwrap();
                let challenge = URL_SAFE_NO_PAD.encode(std::fs::read(folder.join("challenge")).unwrap());
                if challenge != request["code_challenge"] || form["redirect_uri"] != request["redirect_uri"] {
                    return None;
                }
                let (access_token, id_token) = (self.token("kafka", 6, ""), self.token("app", 3600, &request["nonce"]));
                json!({"access_token": access_token, "id_token": id_token, "refresh_token": "again"})
            }
            _ => return None,
        };
        self.grants.lock().unwrap().push(form["grant_type"].clone());
        Some(tokens)
    }
}

/// A broker that accepts the provider's tokens for the audience `kafka`.
pub(crate) struct TokenCluster {
    _broker: Process,
    pub(crate) provider: Arc<Provider>,
    address: String,
}

impl TokenCluster {
    pub(crate) fn start() -> Self {
        let (provider, [port]) = (Provider::start(), ports::free().unwrap());
        let (address, path) = (format!("127.0.0.1:{port}"), |name| provider.folder.path().join(name));
        let public = URL_SAFE_NO_PAD.encode(provider.key.public_key_raw());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "only", "x": public}]});
        std::fs::write(path("keys.json"), keys.to_string()).unwrap();
        let tokens = json!({"keys": path("keys.json"), "issuer": provider.issuer, "audience": ["kafka"]});
        let config = json!({
            "clusterId": "tokens",
            "brokerId": 0,
            "dataFolder": path("data"),
            "listeners": [{"name": "tokens", "bind": address, "sasl": {"mechanisms": ["OAUTHBEARER"], "oauthBearer": tokens}}],
            "config": {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1"},
        });
        // JSON is YAML.
        std::fs::write(path("broker.yaml"), config.to_string()).unwrap();
        let mut command = Command::new(program("odradek-broker", "ODRADEK_BROKER_BIN").unwrap());
        command.args(["run", "--config"]).arg(path("broker.yaml"));
        let cluster =
            Self { _broker: Process::start("odradek-broker", command, &path("log")).unwrap(), provider, address };
        let settings = cluster.settings_with_token("kafka");
        wait_until("the broker", || run_with_config(&settings, &["topic", "list"], "").status.success());
        cluster
    }

    pub(crate) fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.provider.folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    /// A file without an account, and with `more`.
    pub(crate) fn settings(&self, more: &str) -> PathBuf {
        let start = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER";
        self.write("client.properties", &format!("bootstrap.servers={}\n{start}\n{more}", self.address))
    }

    fn settings_with_token(&self, audience: &str) -> PathBuf {
        let token = self.write("token", &(self.provider.token(audience, 3600, "") + "\n"));
        self.settings(&format!("sasl.oauthbearer.token.endpoint.url=file://{}", token.display()))
    }
}

#[test]
fn tokens_come_from_a_file_or_from_the_provider() {
    let cluster = TokenCluster::start();
    use_all_commands(&cluster.settings_with_token("kafka"), "from-file");
    let error = failure(&cluster.settings_with_token("other"));
    assert!(error.contains("the token is refused") && !error.contains("eyJ"), "{error}");
    assert!(failure(&cluster.settings("")).contains("it requires a login with OAUTHBEARER"));

    let classes = "org.apache.kafka.common.security.oauthbearer";
    let settings = format!(
        "sasl.oauthbearer.token.endpoint.url={}/token\n\
         sasl.login.callback.handler.class={classes}.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config={classes}.OAuthBearerLoginModule required \\\n  clientId='app' clientSecret='hunter2' \\\n  \
         scope='kafka' extension_cluster='a';\n",
        cluster.provider.issuer
    );
    use_all_commands(&cluster.settings(&settings), "from-provider");
    assert_eq!(cluster.provider.grants.lock().unwrap().len(), 4, "one token for all connections of a command");
    let error = failure(&cluster.settings(&format!("{settings}sasl.oauthbearer.scope=other")));
    assert!(error.contains("the token is refused"), "{error}");
    let secret = "sasl.oauthbearer.client.credentials.client.secret=hunter3";
    let error = failure(&cluster.settings(&format!("{settings}{secret}")));
    assert!(error.contains("401 Unauthorized (invalid_client)") && !error.contains("hunter"), "{error}");
}
