// SPDX-License-Identifier: Apache-2.0
//! Tests of the conversion of a running cluster.

use odradek_admin::quota::QuotaEntity;
use odradek_admin::settings::SettingSource;

use super::*;

/// A cluster whose account may describe everything, and which has nothing.
fn empty() -> Source {
    Source {
        brokers: 3,
        broker_settings: Some(Vec::new()),
        topics: Vec::new(),
        group_settings: BTreeMap::new(),
        users: Some(Vec::new()),
        has_authorizer: true,
        acls: Some(Vec::new()),
        quotas: Some(Vec::new()),
        metrics_subscriptions: Vec::new(),
        connection: None,
    }
}

fn topic(name: &str, settings: &[(&str, &str)]) -> SourceTopic {
    let listed = ListedTopic { name: name.to_owned(), partitions: 6, replicas: 2, internal: false };
    let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    SourceTopic { listed, settings: Some(settings.collect()) }
}

fn user(name: &str, bits: &[u32]) -> User {
    User { name: name.to_owned(), mechanisms: bits.iter().map(|bits| format!("SCRAM-SHA-{bits}")).collect() }
}

/// An ACL from its principal, permission, operation, resource type, pattern type, name and host.
fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split(' ').collect();
    Acl {
        principal: words[0].to_owned(),
        permission: words[1].parse().unwrap(),
        operation: words[2].parse().unwrap(),
        resource_type: words[3].parse().unwrap(),
        pattern_type: words[4].parse().unwrap(),
        resource_name: words[5].to_owned(),
        host: words[6].to_owned(),
    }
}

fn quota(entity: &[(&str, Option<&str>)], limits: &[(&str, f64)]) -> Quota {
    let part = |(kind, name): &(&str, Option<&str>)| QuotaEntity { kind: (*kind).into(), name: name.map(Into::into) };
    let limits = limits.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
    Quota { entity: entity.iter().map(part).collect(), limits }
}

fn converted(source: &Source) -> Conversion {
    convert(source, &Options::default())
}

fn resource_names(conversion: &Conversion) -> Vec<&str> {
    conversion.resources().iter().map(|resource| resource["metadata"]["name"].as_str().unwrap()).collect()
}

/// Compares the beginnings of all findings behind the first, which is about the Cluster.
#[track_caller]
fn check_findings(conversion: &Conversion, expected: &[&str]) {
    let lines: Vec<String> = conversion.findings[1..].iter().map(ToString::to_string).collect();
    let is_same =
        lines.len() == expected.len() && lines.iter().zip(expected).all(|(line, start)| line.starts_with(start));
    assert!(is_same, "{lines:#?}");
}

#[test]
fn a_topic_keeps_its_name_its_size_and_the_settings_that_odradek_has() {
    let settings = [
        ("leader.replication.throttled.replicas", "0:1001"),
        ("remote.storage.enable", "true"),
        ("retention.ms", "-1"),
        ("vendor.placement", "x"),
    ];
    let source = Source { topics: vec![topic("orders", &settings), topic("Audit_Log", &[])], ..empty() };
    let target = Target { namespace: Some("shop".into()), cluster: Some("events".into()) };
    let conversion = convert(&source, &Options { target, ..Options::default() });
    let [orders, audit] = conversion.resources() else { panic!("{conversion:?}") };
    assert_eq!(orders["metadata"], json!({"name": "orders", "namespace": "shop"}));
    let config = json!({"remote.storage.enable": "true", "retention.ms": "-1"});
    let spec = json!({"clusterRef": {"name": "events"}, "partitions": 6, "replicas": 2, "config": config});
    assert_eq!(orders["spec"], spec);
    assert_eq!(audit["spec"]["topicName"], "Audit_Log");
    check_findings(
        &conversion,
        &[
            "note: topic orders: leader.replication.throttled.replicas: is omitted",
            "lost: topic orders: vendor.placement: is omitted",
            "note: topic orders: remote.storage.enable: needs spec.bucket",
            "note: topic Audit_Log: is no name for Kubernetes, so its Topic is audit-log-",
        ],
    );
}

#[test]
fn internal_topics_get_no_resource() {
    let written = |names: &[&str]| {
        let conversion = converted(&Source { topics: names.iter().map(|name| topic(name, &[])).collect(), ..empty() });
        assert_eq!(conversion.findings.len() - 1 + conversion.resources().len(), names.len());
        resource_names(&conversion).join(" ")
    };
    assert_eq!(written(&["__store", "heartbeats", "hr.internal", "mm2-orders"]), "heartbeats hr.internal mm2-orders");
    assert_eq!(written(&["a.checkpoints.internal", "a.heartbeats", "heartbeats", "mm2-status.a.internal", "b"]), "b");
}

#[test]
fn a_user_has_its_acls_and_quotas() {
    let acls = [
        "User:shop Allow Read Topic Prefixed orders- *",
        "User:shop Allow Write Topic Prefixed orders- *",
        "User:shop Deny Write Topic Prefixed orders- 10.0.0.7",
        "User:shop Allow Read Group Literal * *",
        "User:shop Allow Describe Cluster Literal kafka-cluster *",
        "User:shop Allow Describe Cluster Prefixed kafka-cluster *",
        "User:shop Allow All TransactionalId Literal t *",
    ];
    let limits = [("producer_byte_rate", 1e6), ("consumer_byte_rate", 2e6), ("controller_mutation_rate", 0.5)];
    let conversion = converted(&Source {
        users: Some(vec![user("shop", &[512])]),
        acls: Some(acls.map(acl).into()),
        quotas: Some(vec![quota(&[("user", Some("shop"))], &limits)]),
        ..empty()
    });
    let orders = json!({"type": "topic", "name": "orders-", "patternType": "prefix"});
    let spec = json!({
        "clusterRef": {"name": "kafka"},
        "authentication": {"type": "scram-sha-512"},
        "authorization": {"type": "simple", "acls": [
            {"resource": orders, "operations": ["Read", "Write"]},
            {"type": "deny", "resource": orders, "operations": ["Write"], "host": "10.0.0.7"},
            {"resource": {"type": "group", "name": "*"}, "operations": ["Read"]},
            {"resource": {"type": "cluster"}, "operations": ["Describe"]},
            {"resource": {"type": "transactionalId", "name": "t"}, "operations": ["All"]},
        ]},
        "quotas": {"producerByteRate": 1_000_000, "consumerByteRate": 2_000_000, "controllerMutationRate": 0.5},
    });
    assert_eq!(conversion.resources()[0]["spec"], spec);
    check_findings(&conversion, &["lost: user shop: needs a new password"]);
    assert!(conversion.commands.is_empty() && conversion.access_commands.is_empty());
}

#[test]
fn each_user_is_told_how_it_logs_in() {
    let source = Source {
        users: Some(vec![user("both", &[256, 512]), user("kept", &[512]), user("old", &[256])]),
        acls: Some(
            ["User:CN=app Allow Read Topic Literal t *", "User:svc Allow Read Topic Literal t *"].map(acl).into(),
        ),
        ..empty()
    };
    let password_files = ["kept", "kpet"].map(|name| (name.to_owned(), format!("my files/{name}"))).into();
    let target = Target { namespace: Some("shop".into()), cluster: None };
    let conversion = convert(&source, &Options { target, password_files });
    assert_eq!(resource_names(&conversion), ["both", "kept", "old", "app", "svc"]);
    let logins: Vec<&Value> = conversion.resources().iter().map(|user| &user["spec"]["authentication"]).collect();
    let secret = names::resource_name("kept_password");
    let expected = json!([
        {"type": "scram-sha-512"},
        {"type": "scram-sha-512", "password": {"secretKeyRef": {"name": secret, "key": "password"}}},
        {"type": "scram-sha-256"},
        {"type": "tls"},
        {"type": "oauth"},
    ]);
    assert_eq!(json!(logins), expected);
    let command =
        format!("kubectl create secret generic {secret} --namespace shop --from-file 'password=my files/kept'");
    assert_eq!(conversion.commands, [command]);
    check_findings(
        &conversion,
        &[
            "lost: user both: needs a new password",
            "lost: user both: SCRAM-SHA-256: is omitted",
            "lost: user old: needs a new password",
            "note: user old: SCRAM-SHA-256: is its only mechanism",
            "lost: user CN=app: needs a new certificate",
            "SECURITY: user svc: has no SCRAM password",
            "note: user kpet: has a file in --passwords",
        ],
    );
}

#[test]
fn principals_without_a_user_get_commands_and_denials_come_first() {
    let acls = [
        "User:* Allow Read Topic Literal news *",
        "User:CN=a,O=b Deny Read Topic Prefixed hr- *",
        "User:CN=shop Allow Read Topic Literal $(x) *",
    ];
    let conversion = converted(&Source {
        users: Some(vec![user("Alice", &[512]), user("shop", &[512])]),
        acls: Some(acls.map(acl).into()),
        quotas: Some(vec![quota(&[("user", Some("Alice"))], &[("producer_byte_rate", 1e7)])]),
        ..empty()
    });
    assert_eq!(resource_names(&conversion), ["shop"]);
    check_findings(
        &conversion,
        &[
            "SECURITY: user Alice: the name of a User has only",
            "lost: quota of user Alice: producer_byte_rate: the name of a User has only",
            "lost: user shop: needs a new password",
            "SECURITY: ACL of User:*: Allow Read on Topic news: no User can stand for all users; run the script",
            "SECURITY: ACL of User:CN=a,O=b: Deny Read on Topic prefix hr-: the name of a User has only",
            "SECURITY: ACL of User:CN=shop: Allow Read on Topic $(x): the User shop belongs to another principal",
        ],
    );
    let ends = [
        "odradek acl create --principal User:CN=a,O=b --operation Read --topic hr- --prefixed --deny",
        "odradek quota alter --user Alice --set producer_byte_rate=10000000",
        "odradek acl create --principal 'User:*' --operation Read --topic news",
        "odradek acl create --principal User:CN=shop --operation Read --topic '$(x)'",
        "odradek user create Alice",
    ];
    let commands = &conversion.access_commands;
    let is_same = commands.len() == ends.len() && commands.iter().zip(ends).all(|(line, end)| line.ends_with(end));
    assert!(is_same, "{commands:#?}");
}

#[test]
fn names_in_tokens_get_a_user_and_groups_get_a_team() {
    let principals =
        ["Group:*", "Group:/payments", "User:ANONYMOUS", "User:alice@example.com", "User:system:serviceaccount:a:b"];
    let acls = principals.map(|principal| acl(&format!("{principal} Deny Read Topic Literal t *")));
    let conversion = converted(&Source { acls: Some(acls.into()), ..empty() });
    let [user, team] = conversion.resources() else { panic!("{conversion:?}") };
    assert_eq!(user["spec"]["authentication"], json!({"type": "oauth", "username": "alice@example.com"}));
    assert_eq!((&team["kind"], &team["spec"]["group"]), (&json!("Team"), &json!("/payments")));
    assert_eq!(team["spec"]["authorization"], user["spec"]["authorization"]);
    check_findings(
        &conversion,
        &[
            "SECURITY: ACL of User:ANONYMOUS: Deny Read on Topic t: the name of a User has only",
            "SECURITY: user alice@example.com: has no SCRAM password, so its User alice-example-com-",
            "SECURITY: ACL of User:system:serviceaccount:a:b: Deny Read on Topic t: is a ServiceAccount",
            "SECURITY: ACL of Group:*: Deny Read on Topic t: is omitted",
            "SECURITY: Group:/payments: its ACLs, including denials, begin to apply once",
        ],
    );
    assert_eq!(conversion.access_commands.len(), 2);

    let many = (0..129).map(|number| acl(&format!("Group:g Allow Read Topic Literal t{number} *")));
    let conversion = converted(&Source { acls: Some(many.collect()), ..empty() });
    assert_eq!((conversion.resources().len(), conversion.access_commands.len()), (0, 129));
}

#[test]
fn a_user_never_has_only_a_part_of_its_rules() {
    let source = |allowed: usize| {
        let allow = (0..allowed).map(|number| acl(&format!("User:CN=app Allow Read Topic Literal t{number} *")));
        Source { acls: Some(allow.chain([acl("User:CN=app Deny Read Topic Literal z *")]).collect()), ..empty() }
    };
    assert_eq!(converted(&source(127)).count(Severity::Security), 0);
    let conversion = converted(&source(128));
    assert!(conversion.resources().is_empty());
    assert_eq!((conversion.count(Severity::Security), conversion.access_commands.len()), (129, 129));
}

#[test]
fn acls_that_odradek_cannot_have_concern_security() {
    let acls = [
        "Role:staff Deny Read Topic Literal t *",
        "User:a Allow Describe DelegationToken Literal * *",
        "User:a Allow TwoPhaseCommit TransactionalId Literal t *",
        "User:a Allow Write Group Literal g *",
    ];
    let conversion = converted(&Source { acls: Some(acls.map(acl).into()), ..empty() });
    check_findings(
        &conversion,
        &[
            "SECURITY: ACL of Role:staff: Deny Read on Topic t: is omitted: Odradek has only principals of type User",
            "SECURITY: ACL of User:a: Allow Describe on DelegationToken *: is omitted",
            "SECURITY: ACL of User:a: Allow TwoPhaseCommit on TransactionalId t: is omitted",
            "SECURITY: ACL of User:a: Allow Write on Group g: is omitted: resources of type Group have no operation",
        ],
    );
    assert!(conversion.resources().is_empty() && conversion.access_commands.is_empty());
}

#[test]
fn quotas_of_other_entities_get_commands() {
    let quotas = vec![
        quota(&[("user", None)], &[("consumer_byte_rate", 5.0)]),
        quota(&[("user", Some("a")), ("client-id", None)], &[("producer_byte_rate", 6.0)]),
        quota(&[("ip", Some("10.0.0.1"))], &[("connection_creation_rate", 7.0)]),
        quota(&[("user", Some("a"))], &[("request_percentage", 50.0)]),
    ];
    let conversion = converted(&Source { quotas: Some(quotas), ..empty() });
    check_findings(
        &conversion,
        &[
            "lost: quota of each user: consumer_byte_rate: resources have quotas only",
            "lost: quota of user a with each client-id: producer_byte_rate: resources have quotas only",
            "lost: quota of ip 10.0.0.1: connection_creation_rate: resources have quotas only",
            "lost: quota of user a: request_percentage: is omitted",
        ],
    );
    let options: Vec<_> =
        conversion.access_commands.iter().filter_map(|line| line.strip_prefix("odradek quota alter ")).collect();
    let expected = [
        "--default-user --set consumer_byte_rate=5",
        "--user a --default-client-id --set producer_byte_rate=6",
        "--ip 10.0.0.1 --set connection_creation_rate=7",
    ];
    assert_eq!(options, expected);
    assert!(conversion.resources().is_empty());
}

#[test]
fn settings_of_the_brokers_are_named_for_the_cluster() {
    let setting = |(name, value, changed): (&str, Option<&str>, bool)| Setting {
        name: name.to_owned(),
        value: value.map(Into::into),
        source: SettingSource::File,
        changed,
        sensitive: value.is_none(),
        read_only: true,
        description: None,
    };
    let settings = [
        ("create.topic.policy.class.name", Some("com.example.Policy"), true),
        // Valid only together with a lower minimum.
        ("group.consumer.session.timeout.ms", Some("6000"), true),
        ("log.retention.hours", Some("-1"), true),
        ("min.insync.replicas", Some("1"), true),
        ("num.io.threads", Some("16"), true),
        ("num.partitions", Some("1"), false),
        ("plugin.token", Some("precious"), true),
        ("replica.selector.class", Some("com.example.Selector"), true),
        ("super.users", None, true),
    ];
    let conversion = converted(&Source { broker_settings: Some(settings.map(setting).into()), ..empty() });
    let cluster = &conversion.findings[0].message;
    assert!(cluster.contains("name kafka and with spec.authorization") && cluster.contains("3 broker"), "{cluster}");
    check_findings(
        &conversion,
        &[
            "lost: cluster: create.topic.policy.class.name: brokers run no plugins",
            "lost: cluster: group.consumer.session.timeout.ms: is 6000; add it to spec.config",
            "lost: cluster: log.retention.hours: is -1; add it to spec.config",
            "lost: cluster: super.users: Kafka hides the value",
            "note: cluster: spec.config does not accept these settings",
            "note: cluster: these settings of the brokers have no effect in Odradek: num.io.threads, replica.selector",
        ],
    );
    assert!(conversion.findings[5].message.ends_with("replaces them: plugin.token"));
}

#[test]
fn settings_of_groups_become_groups() {
    let settings = [("nothing", "1"), ("share.auto.offset.reset", "earliest")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let group_settings = [("Billing".to_owned(), Some(settings)), ("hidden".to_owned(), None)].into();
    let conversion = converted(&Source { group_settings, ..empty() });
    check_findings(
        &conversion,
        &[
            "lost: group Billing: nothing: is omitted",
            "lost: group hidden: has settings that the account may not describe",
        ],
    );
    let group = &conversion.resources()[0];
    assert_eq!((&group["kind"], &group["spec"]["groupName"]), (&json!("Group"), &json!("Billing")));
    assert_eq!(group["spec"]["config"], json!({"share.auto.offset.reset": "earliest"}));
}

#[test]
fn clusters_and_topics_keep_the_settings_of_queues() {
    assert_eq!(validate::broker_setting("group.share.delivery.count.limit", &json!(7), 3), Ok(()));
    assert_eq!(validate::topic_setting("errors.deadletterqueue.group.enable", &json!(true)), Ok(()));
}

#[test]
fn missing_rights_are_named_and_nothing_is_guessed() {
    let hidden = SourceTopic { settings: None, ..topic("orders", &[]) };
    let users = Some(vec![user("shop", &[512])]);
    let conversion = converted(&Source { topics: vec![hidden], broker_settings: None, users, acls: None, ..empty() });
    assert!(conversion.resources().is_empty());
    check_findings(
        &conversion,
        &[
            "lost: cluster: the account may not describe the settings of brokers",
            "lost: topic orders: no Topic is written",
            "SECURITY: cluster: no User is written",
        ],
    );
    let conversion = converted(&Source { quotas: None, ..empty() });
    check_findings(&conversion, &["lost: cluster: the account may not describe quotas"]);
}

#[test]
fn subscriptions_to_client_metrics_are_reported() {
    let conversion = converted(&Source { metrics_subscriptions: vec!["slow-apps".to_owned()], ..empty() });
    assert!(conversion.findings.iter().any(|finding| finding.message.contains("slow-apps")));
}

fn connection(mechanism: &str, fetch_version: i16) -> Connection {
    let (bootstrap, mechanism) = (vec!["a:9093".to_owned(), "b:9093".to_owned()], Some(mechanism.to_owned()));
    Connection { bootstrap, tls: true, has_certificate: false, mechanism, fetch_version }
}

#[test]
fn a_mirror_is_proposed_apart_from_the_resources() {
    let topics = vec![topic("orders", &[]), topic("mm2-offsets.a.internal", &[])];
    let conversion = converted(&Source { topics, connection: Some(connection("PLAIN", 13)), ..empty() });
    assert_eq!(resource_names(&conversion), ["orders"]);
    let [mirror] = conversion.mirrors() else { panic!("{conversion:?}") };
    let source = json!({
        "bootstrapServers": "a:9093,b:9093",
        "tls": true,
        "authentication": {"type": "plain"},
        "secretName": "migration-source",
    });
    let exclude = ["mm2*.internal", "*.checkpoints.internal", "heartbeats", "*.heartbeats"];
    let (topics, groups) = (json!({"include": ["*"], "exclude": exclude}), json!({"include": ["*"]}));
    let spec = json!({"clusterRef": {"name": "kafka"}, "source": source, "topics": topics, "groups": groups});
    assert_eq!(mirror["spec"], spec);
    let note = &conversion.findings.last().unwrap().message;
    assert!(note.contains("read-only") && note.contains("Secret migration-source with these keys: username"), "{note}");
}

#[test]
fn no_mirror_is_proposed_for_old_brokers_or_tokens() {
    for (connection, reason) in [
        (connection("PLAIN", 12), "the brokers offer Fetch only up to version 12"),
        (connection("OAUTHBEARER", 17), "a mirror logs in only with"),
    ] {
        let conversion = converted(&Source { connection: Some(connection), ..empty() });
        assert!(conversion.mirrors().is_empty());
        check_findings(&conversion, &[&format!("note: cluster: no Mirror is proposed, since {reason}")]);
    }
}
