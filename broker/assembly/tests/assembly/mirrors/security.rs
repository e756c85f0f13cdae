// SPDX-License-Identifier: Apache-2.0
//! The logins of a mirror at its source, its stored credentials, and the permissions that it needs there and here.
use std::path::Path;

use odradek_admin::mirror::{self, MirrorView, SourceCredentials};
use odradek_assembly::RunningBroker;
use odradek_assembly::config::{
    ClientAuth, ListenerConfig, PrincipalMapping, SaslConfig, SaslMechanism, ScramMechanism, TlsConfig,
};
use odradek_client::{Client, ClientConfig, Sasl};
use odradek_harness::certificates::{Ca, Validity};
use odradek_model::{MirrorSource, MirrorSpec, NamePatterns, SourceAuthentication};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{AclCreation, CreateAclsRequest, MirrorProblem};

use super::site::{GROUP, Site, has_problem, strings};
use crate::support::{config, start, try_start};

const PASSWORD: &str = "hunter2-right";
const WRONG_PASSWORD: &str = "hunter2-wrong";
const KEY_FILE: &str = "mirror-credentials.key";
const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
/// The resource type, the name and the pattern type of an ACL, with the ids of Kafka's protocol.
type Resource<'a> = (i8, &'a str, i8);
const CLUSTER: Resource = (4, "kafka-cluster", 3);

/// A broker with the topic `orders`, and with the listeners `sasl` and `certificates`, which both have TLS.
struct Source {
    broker: RunningBroker,
    site: Site,
    ca: Ca,
    _folder: tempfile::TempDir,
}

impl Source {
    async fn start(settings: &[(&str, &str)]) -> Self {
        let (folder, ca) = (tempfile::tempdir().unwrap(), Ca::new("source").unwrap());
        let identity = ca.sign("broker", &["127.0.0.1"], Validity::Always).unwrap();
        let (certificate, key) = identity.write(folder.path(), "broker").unwrap();
        let ca_file = folder.path().join("authority.pem");
        std::fs::write(&ca_file, ca.pem()).unwrap();
        let mut config = config(&folder.path().join("data"), settings);
        let sasl = SaslConfig { mechanisms: vec![SaslMechanism::Plain, SaslMechanism::ScramSha512], tokens: None };
        for (name, client_auth, sasl) in
            [("sasl", ClientAuth::None, Some(sasl)), ("certificates", ClientAuth::Required, None)]
        {
            let tls = Some(TlsConfig {
                certificate: certificate.clone(),
                key: key.clone(),
                client_ca: sasl.is_none().then(|| ca_file.clone()),
                client_auth,
                principal_mapping: PrincipalMapping::default(),
                operator_keys: None,
                allows_plaintext: false,
            });
            config.listeners.push(ListenerConfig { name: name.to_owned(), tls, sasl, ..config.listeners[0].clone() });
        }
        let broker = try_start(config).await.unwrap();
        broker.set_password("mirror", PASSWORD, ScramMechanism::Sha512).await.unwrap();
        let mut site = Site::connect(broker.address("plain").unwrap()).await;
        site.create_topic("orders").await;
        site.write("orders", "first").await;
        Self { broker, site, ca, _folder: folder }
    }

    fn spec(&self, listener: &str, authentication: SourceAuthentication) -> MirrorSpec {
        let bootstrap = vec![self.broker.address(listener).unwrap().to_string()];
        MirrorSpec { source: MirrorSource { bootstrap, tls: true, authentication }, ..self.site.as_source(&["orders"]) }
    }

    fn trust(&self) -> SourceCredentials {
        SourceCredentials { ca_pem: Some(self.ca.pem()), ..SourceCredentials::default() }
    }

    fn login(&self, password: &str) -> SourceCredentials {
        SourceCredentials { username: Some("mirror".to_owned()), password: Some(password.to_owned()), ..self.trust() }
    }
}

async fn allow(client: &mut Client, user: &str, operation: i8, (resource_type, name, pattern_type): Resource<'_>) {
    let acl = AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: pattern_type,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation,
        permission_type: 3,
    };
    let created = client.call(|_| CreateAclsRequest { creations: vec![acl.clone()] }).await.unwrap();
    assert_eq!(created.results[0].error_code, 0);
}

fn assert_no_password(view: &MirrorView) {
    assert!(!format!("{view:?}").contains("hunter2"), "{view:#?}");
}

/// Whether a file in the directory or below it contains the text.
fn is_stored(path: &Path, text: &str) -> bool {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().any(|entry| is_stored(&entry.unwrap().path(), text));
    }
    std::fs::read(path).unwrap().windows(text.len()).any(|part| part == text.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_is_stored_encrypted_survives_a_restart_and_is_never_shown() {
    let folder = tempfile::tempdir().unwrap();
    let (mut source, (broker, address)) = tokio::join!(Source::start(&[]), start(folder.path()));
    let mut site = Site::connect(address).await;
    let spec = source.spec("sasl", SourceAuthentication::ScramSha512);
    assert!(!folder.path().join(KEY_FILE).exists());
    mirror::create(&mut site.client, "old", &spec, &source.login(WRONG_PASSWORD)).await.unwrap();
    let view = site.until("old", |view| has_problem(view, MirrorProblem::AUTHENTICATION_FAILED)).await;
    assert!(view.topics.is_empty() && view.problems[0].message.contains("check the mirror's user name and password"));
    assert_no_password(&view);

    mirror::update(&mut site.client, "old", &spec, Some(&source.login(PASSWORD))).await.unwrap();
    site.until_copied(&mut source.site, "orders", 0, 0).await;
    assert_no_password(&site.until_caught_up("old", 1).await);

    // The stored password is kept for other settings, but is not sent to another address or by another mechanism.
    let limited = MirrorSpec { bytes_per_second: Some(1 << 20), ..spec.clone() };
    mirror::update(&mut site.client, "old", &limited, None).await.unwrap();
    for other in [
        source.spec("certificates", SourceAuthentication::ScramSha512),
        source.spec("sasl", SourceAuthentication::Plain),
    ] {
        let error = mirror::update(&mut site.client, "old", &other, None).await.unwrap_err();
        assert!(error.to_string().contains("credentials"), "{error}");
    }
    broker.shutdown().await;
    assert!(is_stored(folder.path(), &spec.source.bootstrap[0]), "the search finds the metadata");
    assert!(!is_stored(folder.path(), "hunter2"));

    source.site.write("orders", "after a restart").await;
    let (broker, address) = start(folder.path()).await;
    Site::connect(address).await.until_copied(&mut source.site, "orders", 0, 0).await;
    broker.shutdown().await;

    std::fs::write(folder.path().join(KEY_FILE), "damaged").unwrap();
    source.site.write("orders", "with a new key").await;
    let (broker, address) = start(folder.path()).await;
    let mut site = Site::connect(address).await;
    site.until("old", |view| has_problem(view, MirrorProblem::CREDENTIALS_NEEDED)).await;
    mirror::update(&mut site.client, "old", &spec, Some(&source.login(PASSWORD))).await.unwrap();
    site.until_copied(&mut source.site, "orders", 0, 0).await;
    broker.kill().await;
    source.broker.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_logs_in_or_names_the_next_step() {
    use SourceAuthentication as Kind;
    let folder = tempfile::tempdir().unwrap();
    let (source, (broker, address)) = tokio::join!(Source::start(&[]), start(folder.path()));
    let mut site = Site::connect(address).await;
    let identity = source.ca.sign("mirror", &[], Validity::Always).unwrap();
    let certificate = SourceCredentials {
        certificate_pem: Some(identity.certificate),
        key_pem: Some(identity.key),
        ..source.trust()
    };
    let system_roots = SourceCredentials { ca_pem: None, ..source.login(PASSWORD) };
    for (listener, kind, credentials, next_step) in [
        ("sasl", Kind::Plain, source.login(PASSWORD), None),
        ("certificates", Kind::Tls, certificate, None),
        ("sasl", Kind::Plain, source.login(WRONG_PASSWORD), Some("user name and password")),
        ("sasl", Kind::Plain, system_roots, Some("the certificate of the source's authority")),
        ("sasl", Kind::None, source.trust(), Some("set the mirror's authentication")),
        ("sasl", Kind::ScramSha256, source.login(PASSWORD), Some("change the mirror's authentication")),
        ("plain", Kind::None, source.trust(), Some("turn off TLS")),
    ] {
        let view = mirror::preview(&mut site.client, "old", &source.spec(listener, kind), &credentials).await.unwrap();
        assert_no_password(&view);
        match next_step {
            None => assert!(view.problems.is_empty() && view.topic("orders").is_some(), "{view:#?}"),
            Some(next_step) => assert!(
                has_problem(&view, MirrorProblem::AUTHENTICATION_FAILED)
                    && view.problems[0].message.contains(next_step),
                "{next_step}: {view:#?}"
            ),
        }
    }
    assert!(!folder.path().join(KEY_FILE).exists(), "a dry run stores nothing");
    broker.kill().await;
    source.broker.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_needs_alter_on_the_cluster_and_a_description_either_kind_of_describe() {
    // The ids of the operations in Kafka's protocol, and whether each allows a description and a change.
    let users = [
        ("alter", 7, true, true),
        ("describe", 8, true, false),
        ("configure", 11, true, false),
        ("act", 9, false, false),
    ];
    let folder = tempfile::tempdir().unwrap();
    let mut config = config(folder.path(), &[AUTHORIZER, ("super.users", "User:root")]);
    config.listeners[0].sasl = Some(SaslConfig { mechanisms: vec![SaslMechanism::Plain], tokens: None });
    let broker = try_start(config).await.unwrap();
    let bootstrap = vec![broker.address("plain").unwrap().to_string()];
    let connect = async |user: &str| {
        broker.set_password(user, PASSWORD, ScramMechanism::Sha256).await.unwrap();
        let sasl = Some(Sasl::plain(user, PASSWORD));
        Client::connect(ClientConfig { sasl, ..ClientConfig::plaintext(bootstrap.clone()) }).await.unwrap()
    };
    let mut root = connect("root").await;
    let spec = MirrorSpec {
        source: MirrorSource { bootstrap: strings(&["127.0.0.1:1"]), ..MirrorSource::default() },
        topics: NamePatterns { include: strings(&["*"]), exclude: Vec::new() },
        is_paused: true,
        ..MirrorSpec::default()
    };
    mirror::create(&mut root, "old", &spec, &SourceCredentials::default()).await.unwrap();
    for (user, operation, may_describe, may_change) in users {
        allow(&mut root, user, operation, CLUSTER).await;
        let mut client = connect(user).await;
        let expected = |is_allowed: bool| (!is_allowed).then_some(Some(ErrorCode::ClusterAuthorizationFailed));
        assert_eq!(mirror::list(&mut client).await.err().map(|error| error.code()), expected(may_describe), "{user}");
        let changed = mirror::set_paused(&mut client, "old", true).await;
        assert_eq!(changed.err().map(|error| error.code()), expected(may_change), "{user}");
    }
    broker.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_while_the_source_may_hide_a_matching_group() {
    let (all, describe) = (2, 8);
    let (topics, prefixed_groups, billing) = ((2, "*", 3), (3, "shop.", 4), (3, GROUP, 3));
    let (folder, settings) = (tempfile::tempdir().unwrap(), [AUTHORIZER, ("super.users", "User:ANONYMOUS")]);
    let (mut source, (broker, address)) = tokio::join!(Source::start(&settings), start(folder.path()));
    let mut site = Site::connect(address).await;
    source.site.commit("orders", 1).await;
    allow(&mut source.site.client, "mirror", all, topics).await;
    allow(&mut source.site.client, "mirror", describe, prefixed_groups).await;
    let mut spec = source.spec("sasl", SourceAuthentication::Plain);
    mirror::create(&mut site.client, "old", &spec, &source.login(PASSWORD)).await.unwrap();
    let reports =
        |cause: &'static str| move |view: &MirrorView| view.problems.iter().any(|one| one.message.contains(cause));
    site.until("old", reports("Describe on all groups that match *, or on the cluster")).await;

    spec.groups.include = strings(&["shop.*", "excluded*"]);
    spec.groups.exclude = strings(&["ex*"]);
    mirror::update(&mut site.client, "old", &spec, None).await.unwrap();
    source.site.commit_as("shop.audit", "orders", 1).await;
    let view = site.until("old", |view| !view.groups.is_empty()).await;
    assert!(view.is_caught_up(), "the account may describe all that these patterns match: {view:#?}");

    spec.groups.include = strings(&[GROUP, "unused*"]);
    mirror::update(&mut site.client, "old", &spec, None).await.unwrap();
    mirror::promote(&mut site.client, "old", None, &[]).await.unwrap();
    site.assert_promotion_waits("old", "orders", "Describe on the group billing, so no promotion can end").await;

    // Now the list is complete, so only the groups that exist matter.
    allow(&mut source.site.client, "mirror", describe, CLUSTER).await;
    site.assert_promotion_waits("old", "orders", "Describe on the group billing, unless the mirror excludes it").await;
    allow(&mut source.site.client, "mirror", describe, billing).await;
    site.until("old", |view| view.topics[0].has_ended()).await;
    assert_eq!(site.committed("orders").await, Some(1));
    broker.kill().await;
    source.broker.kill().await;
}
