// SPDX-License-Identifier: Apache-2.0
//! `odradek user` and `odradek acl`, and other commands with an account that has few rights.
use std::process::Output;

use serde_json::{Value, json};

use crate::process::{Dev, error_line};

/// Runs commands with the login of one user.
struct Account<'a> {
    dev: &'a Dev,
    settings: tempfile::NamedTempFile,
}

impl<'a> Account<'a> {
    fn new(dev: &'a Dev, user: &str, password: &str) -> Self {
        let settings = tempfile::NamedTempFile::new().unwrap();
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" password=\"{password}\";\n"
        );
        std::fs::write(&settings, text).unwrap();
        Self { dev, settings }
    }

    fn run(&self, line: &str, input: &str) -> Output {
        let arguments: Vec<_> =
            line.split(' ').chain(["--command-config", self.settings.path().to_str().unwrap()]).collect();
        self.dev.run_with(&arguments, input.as_bytes())
    }

    fn ok(&self, line: &str, input: &str) -> String {
        let output = self.run(line, input);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"), "")).unwrap()
    }

    fn error(&self, line: &str, input: &str, code: i32) -> String {
        let output = self.run(line, input);
        assert_eq!(output.status.code(), Some(code), "{line}");
        error_line(&output)
    }
}

fn secured_cluster() -> Dev {
    let arguments = "--security-protocol SASL_PLAINTEXT --sasl-mechanism SCRAM-SHA-512 --user admin:secret \
                     --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
                     --set super.users=User:admin";
    Dev::start(&arguments.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_user_can_log_in_only_with_its_current_password() {
    let dev = secured_cluster();
    let admin = Account::new(&dev, "admin", "secret");
    let logs_in = |password| Account::new(&dev, "alice", password).run("topic list", "").status.success();
    assert!(admin.error("user create alice", "\n", 2).contains("empty"));
    assert!(admin.error("user create alice", "one\ntwo\n", 2).contains("one line"));
    assert!(admin.error("user password alice", "first\n", 1).contains("user alice does not exist"));
    assert_eq!(admin.ok("user create alice", "first word\n"), "created user alice\n");
    assert_eq!(admin.json("user list")[1], json!({"name": "alice", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]}));
    assert!(admin.error("user create alice", "other\n", 1).contains("odradek user password alice"));
    assert!(logs_in("first word") && !logs_in("other"));
    admin.ok("user password alice", "second");
    assert!(logs_in("second") && !logs_in("first word"));

    admin.error("user delete alice", "", 2);
    assert!(admin.error("user delete alice bob --yes", "", 1).contains("user bob does not exist"));
    assert!(logs_in("second"));
    assert_eq!(admin.ok("user delete alice --yes", ""), "deleted user alice\n");
    assert!(!logs_in("second"));
    assert_eq!(admin.json("user list").as_array().unwrap().len(), 1);
    assert_eq!(admin.json("quota list"), json!([]));
}

#[test]
fn the_brokers_allow_what_the_acls_are_shown_to_allow() {
    let dev = secured_cluster();
    let (admin, alice) = (Account::new(&dev, "admin", "secret"), Account::new(&dev, "alice", "word"));
    admin.ok("user create alice", "word");
    for topic in ["shop.orders", "shop.cards", "audit"] {
        admin.ok(&format!("topic create {topic} --set retention.ms=3600000"), "");
    }
    let allow = "--principal User:alice --operation read,write --topic shop. --prefixed";
    let deny = "--principal User:* --operation write --topic shop.cards --deny";
    admin.ok(&format!("acl create {allow} --dry-run"), "");
    assert!(admin.error("acl create --principal alice --operation read --topic t", "", 2).contains("User:alice"));
    assert_eq!(admin.json("acl list"), json!([]));
    assert!(admin.ok(&format!("acl create {allow}"), "").ends_with("\ncreated 2 ACLs\n"));
    admin.ok(&format!("acl create {deny}"), "");
    assert_eq!(admin.json("acl list --principal User:alice").as_array().unwrap().len(), 2);
    for (topic, allowed) in [
        ("shop.orders", json!(["Read", "Write", "Describe"])),
        ("shop.cards", json!(["Read", "Describe"])),
        ("audit", json!([])),
    ] {
        let entries = admin.json(&format!("acl access --topic {topic}"));
        let entry = entries.as_array().unwrap().iter().find(|entry| entry["principal"] == "User:alice");
        assert_eq!(entry.map_or(&json!([]), |entry| &entry["allowed"]), &allowed, "{topic}");
        for (operation, line) in [("Write", format!("produce {topic}")), ("Read", format!("consume {topic} -e"))] {
            let is_shown = allowed.as_array().unwrap().contains(&json!(operation));
            assert_eq!(alice.run(&line, "a\n").status.success(), is_shown, "{line}");
        }
    }
    assert_eq!(admin.json("acl access --principal User:alice").as_array().unwrap().len(), 2);

    // What the account may not see is missing, and the rest is there.
    let described = alice.json("topic describe shop.orders");
    assert_eq!((&described["settings"], &described["partitions"][0]["endOffset"]), (&Value::Null, &json!(1)));
    assert!(alice.ok("topic describe shop.orders", "").contains("needs the DescribeConfigs permission"));
    let health = alice.ok("health", "");
    assert!(
        health.starts_with("All 2 partitions are available") && health.contains("Describe permission on the cluster"),
        "{health}"
    );
    assert_eq!(alice.json("broker list")["brokers"][0]["volumes"], json!([]));
    assert!(alice.error("acl list", "", 1).contains("CLUSTER_AUTHORIZATION_FAILED"));
    assert!(alice.error("user create mallory", "word", 1).contains("CLUSTER_AUTHORIZATION_FAILED"));

    // A star is a name here, not a filter.
    let all = "acl delete --principal User:alice --operation read --topic * --yes";
    assert!(admin.error(all, "", 1).contains("no such ACL"));
    admin.error(&format!("acl delete {allow}"), "", 2);
    admin.ok(&format!("acl delete {allow} --dry-run"), "");
    assert_eq!(admin.json("acl list").as_array().unwrap().len(), 3);
    assert_eq!(admin.json(&format!("acl delete {allow} --yes"))["acls"].as_array().unwrap().len(), 2);
    assert_eq!(admin.json("acl list").as_array().unwrap().len(), 1);
    assert_eq!(alice.json("topic list"), json!([]));
}

#[test]
fn a_cluster_without_an_authorizer_says_so() {
    let dev = Dev::start(&[]);
    assert!(dev.error(&["acl", "list"]).contains("no authorizer"));
    assert!(dev.ok(&["acl", "why", "--operation", "read", "--topic", "t"]).contains("no authorizer"));
}

#[test]
fn why_names_the_deciding_acl_and_claims_only_what_it_knows() {
    let dev = secured_cluster();
    let (admin, alice) = (Account::new(&dev, "admin", "secret"), Account::new(&dev, "alice", "word"));
    admin.ok("user create alice", "word");
    let why = |account: &Account<'_>, question: &str, start: &str| {
        let output = account.run(&format!("acl why --operation {question}"), "");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let code = i32::from(!start.starts_with("Allowed"));
        assert!(text.starts_with(start) && output.status.code() == Some(code), "{question}: {output:?}");
        text
    };
    admin.ok("acl create --principal Group:payments --operation all --topic pay. --prefixed", "");
    assert_eq!(admin.json("acl access --principal Group:payments")[0]["allowed"][0], "Read");
    assert_eq!(
        why(&admin, "delete --topic pay.old --team payments", "Allowed"),
        "Allowed: Group:payments has All on topics that begin with \"pay.\".\n"
    );
    let text = why(&admin, "read --topic pay.old --principal User:alice", "Denied: no ACL allows User:alice Read");
    assert!(text.contains("\n  Group:payments has All") && text.contains("super.users"), "{text}");
    admin.ok(text.lines().find_map(|line| line.strip_prefix("  odradek ")).unwrap(), "");
    why(&admin, "read --topic pay.old --principal User:alice", "Allowed: User:alice has Read on the topic");
    assert!(why(&admin, "read --topic pay.old", "Allowed: the broker says so").contains("super user"));

    // Without Describe on the cluster, only the broker can answer.
    let text = why(&alice, "write --topic pay.old", "Denied: the broker says so");
    assert!(text.contains("You are User:alice.") && text.contains("allows you Read, Describe on"), "{text}");
    why(&alice, "read --topic pay.old", "Allowed: the broker says so");
    why(&alice, "write --transactional-id t", "Unknown");
    why(&alice, "alter-configs --cluster", "Unknown");
    why(&alice, "describe --group g", "Denied");
    let other = "acl why --operation read --topic pay.old --team payments";
    assert!(alice.error(other, "", 1).contains("CLUSTER_AUTHORIZATION_FAILED"));

    admin.ok("acl create --principal User:alice --operation describe,create --cluster", "");
    admin.ok("acl create --principal User:alice --operation read --topic pay.old --deny --host 127.0.0.0/8", "");
    why(&alice, "create --topic new", "Allowed: User:alice has Create on the cluster.");
    why(&alice, "read --topic pay.old", "Denied: the broker says so for your address");
    why(&admin, "read --topic pay.old --principal User:alice", "Unknown");
    why(&admin, "read --topic pay.old --principal User:alice --host 127.0.0.1", "Denied: User:alice is denied Read");
    let explanation = alice.json("acl why --operation describe --topic pay.old");
    assert_eq!((&explanation["confirmed"], &explanation["reason"]["acl"]["operation"]), (&json!(true), &json!("Read")));
    admin.error("acl why --operation all --topic t", "", 2);
    admin.ok("acl delete --principal Group:payments --operation all --topic pay. --prefixed --yes", "");
}

#[test]
fn a_queue_is_created_only_with_all_permissions_and_then_works_without_warnings() {
    let dev = secured_cluster();
    let (admin, alice) = (Account::new(&dev, "admin", "secret"), Account::new(&dev, "alice", "word"));
    admin.ok("user create alice", "word");
    let allow = |acl: &str| admin.ok(&format!("acl create --principal User:alice --operation {acl}"), "");
    allow("read,alter-configs,delete --group q");
    allow("read,delete --group q.redrive");
    allow("create,write --topic q");
    allow("create,read --topic dlq.q");
    for (reason, acl) in [("Read permission", "read --topic q"), ("ACLs do not allow", "write --topic dlq.q")] {
        crate::assert_has(&alice.error("queue create q", "", 1), reason);
        assert!(!admin.ok("topic list", "").contains('q'));
        allow(acl);
    }
    alice.ok("queue create q", "");
    alice.ok("produce q", "a\nb");
    alice.ok("consume q --queue q -n2 --acknowledge reject", "");
    odradek_harness::wait_until("the dead letters", || alice.json("queue describe q")["deadLetters"] == 2);
    for command in ["queue peek q --dead", "queue redrive q --yes", "queue peek q --dead"] {
        assert_eq!(alice.json(command)["missing"], json!([]));
    }
    assert_eq!(alice.json("queue delete q --yes")["warnings"], json!([]));
}

#[test]
fn a_refused_creation_does_not_set_the_dead_letter_topic_of_another_account_again() {
    let dev = secured_cluster();
    let (admin, alice) = (Account::new(&dev, "admin", "secret"), Account::new(&dev, "alice", "word"));
    admin.ok("user create alice", "word");
    admin.ok("queue create q", "");
    for acl in ["all --group q", "read --topic q", "all --topic dlq.a_b", "all --topic dlq.a.b"] {
        admin.ok(&format!("acl create --principal User:alice --operation {acl}"), "");
    }
    // The brokers would refuse to let Alice set `dlq.q`, and her first topic would then remain.
    crate::assert_has(&alice.error("queue create q --topic dlq.a_b --dead-letter-topic dlq.a.b", "", 1), "collides");
    assert!(!admin.ok("topic list", "").contains("dlq.a"));
    assert_eq!(admin.json("queue create q")["deadLetterTopic"], "dlq.q");
}

#[test]
fn dead_letters_are_counted_and_shown_without_read_on_the_notes_of_a_redrive() {
    let dev = secured_cluster();
    let (admin, alice) = (Account::new(&dev, "admin", "secret"), Account::new(&dev, "alice", "word"));
    admin.ok("user create alice", "word");
    for acl in ["describe,describe-configs --group *", "describe --topic *", "read --topic dlq.q"] {
        admin.ok(&format!("acl create --principal User:alice --operation {acl}"), "");
    }
    admin.ok("queue create q", "");
    admin.ok("produce q", "a\nb");
    admin.ok("consume q --queue q -n2 --acknowledge reject", "");
    odradek_harness::wait_until("the dead letters", || alice.json("queue describe q")["deadLetters"] == 2);
    admin.ok("queue redrive q -n1 --yes", "");
    assert_eq!(alice.json("queue describe q")["deadLetters"], 1);
    assert_eq!(alice.json("queue peek q --dead")["records"].as_array().unwrap().len(), 1);
    crate::assert_has(&alice.error("queue redrive q --yes", "", 1), "Read permission on topic dlq.q.redriven");
}
