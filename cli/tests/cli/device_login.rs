// SPDX-License-Identifier: Apache-2.0
//! `odradek login`, `token` and `logout`, against a real broker and a small provider with the device flow.
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odradek_harness::documented::help_examples;
use odradek_harness::tokens::parameters;
use odradek_harness::{BrokerBuilder, Process, ports, wait_until};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::assert_has;
use crate::http_server::{response, serve};
use crate::process::BINARY;

/// The commands whose examples run here.
pub(crate) const COMMANDS: [&str; 3] = ["login", "token", "logout"];
const UNAVAILABLE: &str = "temporarily_unavailable";

/// Requires PKCE, and accepts each refresh token only once.
struct Provider {
    issuer: String,
    key: Ed25519KeyPair,
    challenge: String,
    /// The error codes for the next polls, the last one first.
    errors: Vec<&'static str>,
    /// Lifetime of the device code, in seconds.
    code_lifetime: u64,
    /// The number of tokens so far. Only the last refresh token is valid.
    issued: u32,
    /// The number of further requests that get the status 503.
    outages: u32,
}

impl Provider {
    fn answer(&mut self, request: &str) -> Result<Value, &'static str> {
        let (issuer, form) = (&self.issuer, parameters(request.rsplit("\r\n").next().unwrap()));
        if self.outages > 0 {
            self.outages -= 1;
            return Err(UNAVAILABLE);
        }
        if request.starts_with("GET /.well-known/openid-configuration ") {
            let [device, token] = ["device", "token"].map(|path| format!("{issuer}/{path}"));
            return Ok(json!({"issuer": issuer, "device_authorization_endpoint": device, "token_endpoint": token}));
        }
        if form["client_id"] != "cli" {
            return Err("invalid_client");
        }
        if request.starts_with("POST /device ") {
            self.challenge.clone_from(&form["code_challenge"]);
            return Ok(json!({
                "device_code": "device", "user_code": "WDJB-MJHT", "verification_uri": "https://id.test/device",
                "interval": 1, "expires_in": self.code_lifetime,
            }));
        }
        let is_valid = if form["grant_type"] == "refresh_token" {
            form["refresh_token"] == format!("refresh-{}", self.issued)
        } else if let Some(code) = self.errors.pop() {
            return Err(code);
        } else {
            let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes()));
            form["grant_type"].ends_with(":device_code")
                && form["device_code"] == "device"
                && challenge == self.challenge
        };
        if !is_valid {
            return Err("invalid_grant");
        }
        self.issued += 1;
        Ok(json!({"access_token": self.token(), "refresh_token": format!("refresh-{}", self.issued)}))
    }

    fn token(&self) -> String {
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        let claims = json!({
            "iss": self.issuer, "aud": "kafka", "sub": "1", "email": "alice@example.com", "groups": ["payments"],
            "jti": self.issued.to_string(), "iat": now, "exp": now + 3600,
        });
        let parts = [json!({"alg": "EdDSA", "kid": "only"}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes())))
    }
}

/// A home directory with the profile `prod`, and its provider.
struct Laptop {
    home: tempfile::TempDir,
    provider: Arc<Mutex<Provider>>,
    broker_address: String,
}

impl Laptop {
    fn new() -> Self {
        let provider = Arc::new(Mutex::new(Provider {
            issuer: String::new(),
            key: Ed25519KeyPair::generate().unwrap(),
            challenge: String::new(),
            errors: Vec::new(),
            code_lifetime: 600,
            issued: 0,
            outages: 0,
        }));
        let served = Arc::clone(&provider);
        let address = serve(move |request, _| match served.lock().answer(request) {
            Ok(body) => response("200 OK", body.to_string().as_bytes()),
            Err(UNAVAILABLE) => response("503 Service Unavailable", b""),
            Err(code) => response("400 Bad Request", json!({"error": code}).to_string().as_bytes()),
        });
        provider.lock().issuer = format!("http://{address}");
        let [broker_address] = ports::free().unwrap().map(|port| format!("127.0.0.1:{port}"));
        let laptop = Self { home: tempfile::tempdir().unwrap(), provider, broker_address };
        laptop.write_profile("prod", "");
        laptop
    }

    /// `changes` replaces settings of the profile `prod`.
    fn write_profile(&self, name: &str, changes: &str) {
        let folder = self.home.path().join(".config/odradek/profiles");
        std::fs::create_dir_all(&folder).unwrap();
        let settings = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             odradek.login.issuer={}\nodradek.login.client.id=cli\n{changes}",
            self.broker_address,
            self.provider.lock().issuer
        );
        std::fs::write(folder.join(format!("{name}.properties")), settings).unwrap();
    }

    /// Does not wait for the broker, since the commands do.
    fn start_broker(&self) -> Process {
        let (provider, keys) = (self.provider.lock(), self.home.path().join("keys.json"));
        let public = URL_SAFE_NO_PAD.encode(provider.key.public_key());
        let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": "only", "x": public});
        std::fs::write(&keys, json!({"keys": [key]}).to_string()).unwrap();
        let tokens = json!({
            "keys": keys, "issuer": provider.issuer, "audience": ["kafka"], "userNameClaim": "email", "groupsClaim": "groups",
        });
        let sasl = json!({"mechanisms": ["OAUTHBEARER"], "oauthBearer": tokens});
        let broker = BrokerBuilder::new(self.home.path().join("broker"));
        let config = json!({
            "clusterId": "login",
            "brokerId": 0,
            "listeners": [{"name": "people", "bind": self.broker_address, "sasl": sasl}],
            "config": {
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "allow.everyone.if.no.acl.found": "true",
            },
        });
        broker.configure(config).unwrap();
        broker.start().unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).env_clear().env("HOME", self.home.path()).current_dir(self.home.path());
        command.env("ODRADEK_CONNECT_TIMEOUT", "60s").stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn ok(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn error(&self, line: &str, code: i32) -> String {
        let Output { status, stderr, .. } = self.command(line).output().unwrap();
        let error = String::from_utf8(stderr).unwrap();
        assert!(
            status.code() == Some(code) && !error.contains("eyJ") && !error.contains("refresh-"),
            "{line}: {error}"
        );
        error
    }

    fn token_file(&self) -> Option<PathBuf> {
        let files = std::fs::read_dir(self.home.path().join(".local/state/odradek/logins")).ok()?;
        files.map(|file| file.unwrap().path()).find(|path| path.extension().unwrap() == "json")
    }

    /// Moves these times of the stored token into the past.
    fn age(&self, times: &[&str]) {
        let path = self.token_file().unwrap();
        let mut stored: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        for time in times {
            stored[time] = json!(UNIX_EPOCH);
        }
        std::fs::write(path, stored.to_string()).unwrap();
    }
}

#[test]
fn a_login_serves_all_commands_for_its_own_cluster_until_the_logout() {
    let laptop = Laptop::new();
    let _broker = laptop.start_broker();
    let [login, token, logout] =
        COMMANDS.map(|name| help_examples(BINARY.as_ref(), &[name]).unwrap().concat().replace("odradek ", ""));
    assert_has(&laptop.error("topic list --profile prod", 1), "not logged in to this cluster; run `odradek login`");

    laptop.provider.lock().errors = vec!["authorization_pending"];
    let output = laptop.command(&login).output().unwrap();
    assert_has(&String::from_utf8_lossy(&output.stderr), "Open https://id.test/device and enter WDJB-MJHT.\n");
    assert_eq!(output.stdout, b"You are User:alice@example.com, in Group:payments.\n", "{output:?}");
    assert_eq!(laptop.token_file().unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    laptop.ok("acl create --profile prod --principal Group:payments --operation all --topic pay. --prefixed");
    let why = laptop.ok("acl why --profile prod --operation delete --topic pay.old");
    assert!(why.starts_with("Allowed: Group:payments has All"), "{why}");

    // Commands that run at once use the refresh token only once, and store the next one.
    for issued in [2, 3] {
        let before = laptop.ok(&token);
        laptop.age(&["renew", "expires"]);
        let commands = [(); 4].map(|()| laptop.command(&token).spawn().unwrap());
        let tokens = commands.map(|command| String::from_utf8(command.wait_with_output().unwrap().stdout).unwrap());
        assert!(tokens.iter().all(|one| one.starts_with("eyJ") && *one == tokens[0] && *one != before), "{tokens:?}");
        assert_eq!(laptop.provider.lock().issued, issued);
    }
    assert_eq!(laptop.token_file().unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);

    for change in [
        "bootstrap.servers=127.0.0.1:1",
        "odradek.login.issuer=http://127.0.0.1:1",
        "schema.registry.url=http://127.0.0.1:1",
    ] {
        laptop.write_profile("other", change);
        assert_has(&laptop.error("token --profile other", 1), "not logged in");
    }
    for line in [
        "topic list -b 127.0.0.1:1",
        "convert --from-bootstrap 127.0.0.1:1",
        "schema list --registry http://127.0.0.1:1",
    ] {
        let line = format!("{line} --command-config .config/odradek/profiles/prod.properties");
        assert_has(&laptop.error(&line, 2), "is only for");
    }

    // While the tokens cannot be stored, no command uses the refresh token up.
    let (obstacle, issued) = (laptop.token_file().unwrap().with_extension("new"), laptop.provider.lock().issued);
    std::fs::create_dir(&obstacle).unwrap();
    laptop.age(&["renew", "expires"]);
    assert_has(&laptop.error(&token, 1), "cannot write");
    assert_eq!(laptop.provider.lock().issued, issued);
    std::fs::remove_dir(&obstacle).unwrap();
    laptop.ok(&token);

    // The provider has ended the session.
    laptop.provider.lock().issued += 1;
    laptop.age(&["renew"]);
    laptop.ok("topic list --profile prod");
    laptop.age(&["renew", "expires"]);
    assert_has(&laptop.error("topic list --profile prod", 1), "(invalid_grant); run `odradek login`");

    assert_eq!([laptop.ok(&logout), laptop.ok(&logout)], ["You are logged out.\n", "You were not logged in.\n"]);
    assert_eq!(laptop.token_file(), None);

    laptop.ok(&login);
    assert!(laptop.token_file().is_some());
    laptop.ok("profile delete prod --yes");
    assert_eq!(laptop.token_file(), None);
}

#[test]
fn a_running_command_waits_for_a_provider_that_fails_for_a_moment() {
    let laptop = Laptop::new();
    let broker = laptop.start_broker();
    laptop.ok("login --profile prod");
    laptop.ok("produce orders --create --value first --profile prod");
    let mut consumer = laptop.command("consume orders --max-messages 2 --profile prod").spawn().unwrap();
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "first");

    // After the restart of the broker, the consumer has to log in again.
    laptop.provider.lock().outages = 3;
    laptop.age(&["renew", "expires"]);
    drop(broker);
    let _broker = laptop.start_broker();
    wait_until("the consumer has tried three times", || laptop.provider.lock().outages == 0);
    laptop.ok("produce orders --value second --profile prod");
    assert_eq!(lines.next().unwrap().unwrap(), "second");
    assert!(consumer.wait().unwrap().success());
}

#[test]
fn a_failed_login_says_why_and_stores_nothing() {
    let laptop = Laptop::new();
    laptop.provider.lock().errors = vec!["access_denied"];
    assert_has(&laptop.error("login --profile prod", 1), "the login was denied");
    laptop.provider.lock().code_lifetime = 0;
    assert_has(&laptop.error("login --profile prod", 1), "the code has expired");
    let other_name = laptop.provider.lock().issuer.replace("127.0.0.1", "localhost");
    for (change, expected) in [
        ("odradek.login.client.id=other", "(invalid_client); check"),
        ("odradek.login.issuer=http://id.example.com", "must be a URL with https://"),
        (&format!("odradek.login.issuer={other_name}"), "belongs to another issuer"),
        ("bootstrap.servers=", "needs bootstrap.servers"),
    ] {
        laptop.write_profile("other", change);
        assert_has(&laptop.error("login --profile other", 1), expected);
    }
    assert_eq!(laptop.token_file(), None);
}
