// SPDX-License-Identifier: Apache-2.0
//! `--command-config` with the files that the operator's code and `odradek dev` write.
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use odradek_client::{Client, ClientConfig, Sasl, ScramMechanism};
use odradek_harness::{TIMEOUT, openssl};
use odradek_wire::messages::MetadataRequest;

use crate::process::{BINARY, Dev, error_line, run};

/// For `odradek dev --file`. Only `alice` and `carol` may use topics and groups.
const RESOURCES: &str = r#"
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: demo}
spec:
  version: 0.1.0
  replicas: 1
  storage: {type: persistent-claim, volumes: [{id: 0, size: 1Gi}]}
  listeners:
  - {name: scram, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  - {name: mutual, port: 9094, type: internal, tls: true, authentication: {type: tls}}
  authorization: {type: simple}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: alice}
spec:
  clusterRef: {name: demo}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: cluster}, operations: [All]}
    - {resource: {type: topic, name: "*"}, operations: [All]}
    - {resource: {type: group, name: "*"}, operations: [All]}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: carol}
spec:
  clusterRef: {name: demo}
  authentication: {type: tls}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: "*"}, operations: [All]}
    - {resource: {type: group, name: "*"}, operations: [All]}
"#;

/// A cluster of [`RESOURCES`], and a folder for files.
pub(crate) struct Secured {
    pub(crate) dev: Dev,
    pub(crate) folder: tempfile::TempDir,
}

impl Secured {
    pub(crate) fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (file, data) = (folder.path().join("all.yaml"), folder.path().join("data"));
        std::fs::write(&file, RESOURCES).unwrap();
        let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
        let delay = "group.initial.rebalance.delay.ms=0";
        Self { dev: Dev::start(&["--file", file, "--data-dir", data, "--no-console", "--set", delay]), folder }
    }

    /// The path of a key in the Secret of a User.
    pub(crate) fn path(&self, user: &str, key: &str) -> PathBuf {
        Path::new(self.dev.ready["users"][user].as_str().unwrap()).join(key)
    }

    pub(crate) fn read(&self, user: &str, key: &str) -> String {
        std::fs::read_to_string(self.path(user, key)).unwrap()
    }

    pub(crate) fn write(&self, settings: &str) -> PathBuf {
        let path = self.folder.path().join("changed.properties");
        std::fs::write(&path, settings).unwrap();
        path
    }
}

/// Runs a command that gets the address of the cluster from the file.
pub(crate) fn run_with_config(config: &Path, arguments: &[&str], input: &str) -> Output {
    let mut command = Command::new(BINARY);
    command.args(arguments).arg("--command-config").arg(config).env_remove("ODRADEK_BOOTSTRAP_SERVER");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A command that fails early does not read its input.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

pub(crate) fn succeed(config: &Path, arguments: &[&str], input: &str) -> String {
    let output = run_with_config(config, arguments, input);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Uses `topic`, `produce`, `consume` and `group`.
pub(crate) fn use_all_commands(config: &Path, topic: &str) {
    succeed(config, &["topic", "create", topic], "");
    succeed(config, &["produce", topic], "one\n");
    assert_eq!(
        succeed(config, &["consume", topic, "--from", "beginning", "--group", topic, "--exit-at-end"], ""),
        "one\n"
    );
    assert!(succeed(config, &["group", "describe", topic], "").contains(topic));
}

/// The error line of a command. Failures of TLS and SASL are not retried, which would take 30 s.
pub(crate) fn failure(config: &Path) -> String {
    let begun = Instant::now();
    let output = run_with_config(config, &["group", "describe", "g"], "");
    assert!(output.status.code() == Some(1) && begun.elapsed() < Duration::from_secs(30), "{output:?}");
    error_line(&output)
}

#[test]
#[ignore = "needs OpenSSL: make test-all"]
fn the_files_of_users_work_unchanged() {
    let cluster = Secured::start();
    for user in ["alice", "carol"] {
        use_all_commands(&cluster.path(user, "client.properties"), user);
    }
    // From a pipe, as with `kubectl get secret`.
    let settings = cluster.read("alice", "client.properties");
    assert!(succeed(Path::new("/dev/stdin"), &["topic", "list"], &settings).contains("carol"));

    let path = |key| cluster.path("carol", key).display().to_string();
    let start = format!("security.protocol=SSL\nbootstrap.servers={}\n", cluster.read("carol", "bootstrap-servers"));
    let (store, password) = (path("user.p12"), cluster.read("carol", "user.password"));
    let stores = format!(
        "{start}ssl.truststore.location={store}\nssl.truststore.password={password}\nssl.keystore.location={store}\n\
         ssl.keystore.password={password}"
    );
    assert!(succeed(&cluster.write(&stores), &["topic", "list"], "").contains("alice"));

    let (folder, key) = (cluster.folder.path(), path("user.key"));
    openssl(&["pkcs8", "-topk8", "-v2", "aes256", "-in", &key, "-passout", "pass:right", "-out", "key"], folder)
        .unwrap();
    let both = std::fs::read_to_string(folder.join("key")).unwrap() + &cluster.read("carol", "user.crt");
    std::fs::write(folder.join("both.pem"), both).unwrap();
    let encrypted = format!(
        "{start}ssl.truststore.location={}\nssl.keystore.location={}\nssl.key.password=",
        path("ca.crt"),
        folder.join("both.pem").display()
    );
    assert!(succeed(&cluster.write(&format!("{encrypted}right")), &["topic", "list"], "").contains("alice"));
    assert!(failure(&cluster.write(&format!("{encrypted}wrong"))).contains("ssl.key"));
}

#[test]
#[ignore = "needs OpenSSL: make test-all"]
fn the_older_formats_of_java_are_read_or_name_their_conversion() {
    let cluster = Secured::start();
    let folder = cluster.folder.path();
    let openssl = |line: &str| openssl(&line.split(' ').collect::<Vec<_>>(), folder).unwrap();
    for key in ["ca.crt", "user.crt", "user.key"] {
        std::fs::copy(cluster.path("carol", key), folder.join(key)).unwrap();
    }
    let config = |trust_store: &str, key_store: &str| {
        cluster.write(&format!(
            "security.protocol=SSL\nbootstrap.servers={}\nssl.truststore.location={}\nssl.keystore.location={}\n\
             ssl.keystore.password=right\nssl.key.password=right",
            cluster.read("carol", "bootstrap-servers"),
            folder.join(trust_store).display(),
            folder.join(key_store).display()
        ))
    };

    // One trusted certificate, with the alias `a`. Without a password the checksum does not count.
    openssl("x509 -in ca.crt -outform DER -out ca.der");
    let ca = std::fs::read(folder.join("ca.der")).unwrap();
    let header = b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x02\0\x01a\0\0\0\0\0\0\0\0\0\x05X.509";
    std::fs::write(folder.join("ca.jks"), [&header[..], &(ca.len() as u32).to_be_bytes(), &ca, &[0; 20]].concat())
        .unwrap();
    openssl("pkcs12 -export -legacy -in user.crt -inkey user.key -passout pass:right -out old.p12");
    succeed(&config("ca.jks", "old.p12"), &["topic", "list"], "");
    assert!(failure(&config("ca.crt", "ca.jks")).contains("keytool -importkeystore"));

    let encrypted = |cipher: &str| {
        openssl(&format!(
            "pkcs8 -topk8 -provider legacy -provider default {cipher} -in user.key -passout pass:right -out key"
        ));
        let both = std::fs::read_to_string(folder.join("key")).unwrap() + &cluster.read("carol", "user.crt");
        std::fs::write(folder.join("both.pem"), both).unwrap();
        config("ca.crt", "both.pem")
    };
    for cipher in ["-v1 PBE-SHA1-3DES", "-v1 PBE-SHA1-RC2-40", "-v2 des3"] {
        succeed(&encrypted(cipher), &["topic", "list"], "");
    }
    assert!(failure(&encrypted("-v1 PBE-MD5-DES")).contains("openssl pkcs8 -topk8"));
}

#[test]
fn errors_tell_the_causes_apart_and_have_no_password() {
    let cluster = Secured::start();
    let (alice, carol) = (cluster.read("alice", "client.properties"), cluster.read("carol", "client.properties"));
    let password = cluster.read("alice", "password");
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
    let inline = |pem: String| pem.replace('\n', "\\n");
    let (other_certificate, other_key) = (inline(other.cert.pem()), inline(other.signing_key.serialize_pem()));
    let mutual = cluster.read("carol", "bootstrap-servers");
    let open = Dev::start(&["--no-console"]);
    let open = format!("{alice}bootstrap.servers={}\n", open.bootstrap());
    // The last value of a setting counts.
    for (settings, expected) in [
        (alice.replace(&password, &format!("{password}x")), "wrong password, or no user \"alice\"; check username"),
        (format!("{alice}ssl.truststore.certificates={other_certificate}"), "not signed by a trusted certificate"),
        (format!("{alice}ssl.truststore.certificates="), "not signed by a trusted certificate"),
        (format!("{alice}security.protocol=SASL_PLAINTEXT"), "it requires TLS; pass --command-config"),
        (format!("{alice}security.protocol=SSL"), "it requires a login with SCRAM-SHA-512; pass"),
        (format!("{alice}sasl.mechanism=PLAIN"), "does not offer PLAIN, only SCRAM-SHA-512"),
        (format!("{alice}bootstrap.servers={mutual}"), "requires a client certificate"),
        (format!("{carol}ssl.keystore.key={other_key}"), "the key belongs to another certificate"),
        (
            format!("{carol}ssl.keystore.key={other_key}\nssl.keystore.certificate.chain={other_certificate}"),
            "refuses the client certificate",
        ),
        (open.clone(), "it does not use TLS"),
        (format!("{open}security.protocol=SASL_PLAINTEXT"), "it has no login by SASL"),
    ] {
        let error = failure(&cluster.write(&settings));
        assert!(error.contains(expected) && !error.contains(&password), "{expected}: {error}");
    }

    // A tunnel has another address than the certificate.
    let tunnel = format!("{alice}bootstrap.servers={}\n", tunnel(cluster.read("alice", "bootstrap-servers")));
    let error = failure(&cluster.write(&tunnel));
    assert!(error.contains("its certificate is for another host name"), "{error}");
    succeed(&cluster.write(&format!("{tunnel}ssl.endpoint.identification.algorithm=")), &["topic", "list"], "");
}

/// Forwards connections from another loopback address, until the process ends. Returns that address.
fn tunnel(target: String) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.2:0").unwrap();
    let address = socket.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in socket.incoming().flatten() {
            let broker = TcpStream::connect(&target).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), broker.try_clone().unwrap()), (broker, client)] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    address
}

#[test]
fn odradek_dev_passes_its_settings_to_its_command() {
    for security in [
        &["--security-protocol", "SASL_SSL", "--sasl-mechanism", "PLAIN"][..],
        &["--security-protocol", "SASL_PLAINTEXT", "--sasl-mechanism", "SCRAM-SHA-256"],
        &["--security-protocol", "SSL", "--client-certificate"],
    ] {
        let command = ["--exec", "--", BINARY, "topic", "create", "orders"];
        let output = run(&[&["dev", "--listen", "127.0.0.1:0"], security, &command].concat());
        assert!(output.status.success(), "{security:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[tokio::test]
async fn a_connection_is_replaced_before_its_session_ends() {
    let dev = Dev::start(&["--security-protocol", "SASL_PLAINTEXT", "--set", "connections.max.reauth.ms=2000"]);
    let sasl = Sasl::scram(ScramMechanism::Sha512, "dev", "dev-secret");
    let config = ClientConfig { sasl: Some(sasl.clone()), ..ClientConfig::plaintext(vec![dev.bootstrap().to_owned()]) };
    let mut client = Client::connect(config).await.unwrap();
    sasl.forget_password();
    let broker = client.brokers().next().unwrap();
    for pause in [0, 2100] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        // This call is not retried.
        client.call_broker(broker, TIMEOUT, |_| MetadataRequest::default()).await.unwrap();
    }
}
