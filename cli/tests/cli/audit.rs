// SPDX-License-Identifier: Apache-2.0
//! `odradek audit` and the console's page "Audit", and whom the console, the registry and the proxy name in the audit log.
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_harness::{BrokerBuilder, Process, ProxyProcess, RegistryProcess, ports, wait_until};
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::{Dev, error_line};
use crate::security::{run_with_config, succeed};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// A name that controls a terminal, and leaves a text of HTML, of JSON and of a filter.
const HOSTILE: &str = "\u{1b}[2J\u{202e}<img src=x>\"\\";
/// The claim `preferred_username` of all tokens. Their `sub` is `alice`.
const ALICE: &str = "User:Alice A.";

fn parse_lines(text: &str) -> Vec<Value> {
    let lines = text.lines().filter(|line| line.starts_with('{') && line.contains(r#""audit":1"#));
    lines.map(|line| line.parse().unwrap()).collect()
}

/// These fields of each event, with spaces between them.
fn summaries(events: &[Value], fields: &[&str]) -> Vec<String> {
    let text = |event: &Value, field: &str| event[field].as_str().unwrap_or("-").to_owned();
    events.iter().map(|event| fields.iter().map(|field| text(event, field)).collect::<Vec<_>>().join(" ")).collect()
}

fn console_of(dev: &Dev, arguments: &[&str]) -> Console {
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, format!("bootstrap.servers={}", dev.bootstrap())).unwrap();
    Console::start(config.path(), arguments, Stdio::null())
}

#[test]
fn the_command_and_the_page_say_how_to_get_the_topic() {
    let dev = Dev::start(&[]);
    assert_has(&dev.error(&["audit"]), "odradek dev --audit");
    assert_has(&dev.refusal(&["audit", "--since", "17"]), "a duration such as");
    let console = console_of(&dev, &[]);
    let page = console.get("/audit", NOTHING);
    assert!(page.status == 404 && page.body.contains("spec.audit.topic"), "{page:?}");
    assert!(!console.get("/topics", NOTHING).body.contains("href=\"/audit"));
}

#[test]
fn the_command_and_the_page_find_each_event_once_and_escape_it() {
    let dev = Dev::start(&["--audit", ONE_OFFSETS_PARTITION]);
    // A group with the name of the topic, and a topic that the name matches as a regular expression.
    for topic in ["pay.old", "pay-old"] {
        dev.ok(&["topic", "create", topic]);
    }
    for (group, topic) in [("pay.old", "pay-old"), (HOSTILE, "pay.old")] {
        dev.ok(&["group", "reset", group, "--topic", topic, "--to", "end"]);
    }
    dev.ok(&["topic", "delete", "pay.old", "--yes"]);
    let events = |arguments: &[&str]| {
        let output = dev.run_with(&[&["audit", "-o", "json"], arguments].concat(), b"");
        summaries(&parse_lines(&String::from_utf8(output.stdout).unwrap()), &["action", "result"])
    };
    wait_until("the deletion is in the topic", || events(&["--type=change", "-n1"]) == ["DeleteTopics ok"]);
    assert_eq!(events(&["--topic=pay.old", "--user=ANONYMOUS", "--since=1h"]), ["DeleteTopics ok", "CreateTopics ok"]);
    assert_eq!(events(&["--group", HOSTILE]), ["OffsetCommit -"]);
    assert!(events(&["--user=other"]).is_empty() && events(&["--since=2999-01-01"]).is_empty());
    assert_has(&dev.warnings(&["audit", "-n1"]), "Older events match too");
    let text = dev.ok(&["audit", "--type=commit"]);
    assert!(text.contains(r"group \u{1b}[2J\u{202e}<img") && !text.contains(['\u{1b}', '\u{202e}']), "{text}");

    let mut follower = dev.command(&["audit", "--follow", "--since=1h", "--topic=pay-old"]).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    assert_has(&lines.next().unwrap().unwrap(), "User:ANONYMOUS  CreateTopics  topic pay-old  ok");
    dev.ok(&["topic", "alter", "pay-old", "--set", "retention.ms=7200000", "--yes"]);
    assert_has(&lines.next().unwrap().unwrap(), r#"new="7200000""#);
    drop(lines);
    wait_until("the follower ends with its reader", || follower.try_wait().unwrap().is_some());
    assert!(follower.wait().unwrap().success());

    let console = console_of(&dev, &[]);
    assert_has(&console.get("/topics/pay-old/settings", NOTHING).body, "href=\"/audit?topic=pay-old\"");
    let page = console.get("/audit?type=commit", NOTHING).body;
    assert!(page.contains("&lt;img src=x&gt;") && !page.contains("<img src=x"), "{page}");
    assert_eq!(console.get("/audit?since=soon", NOTHING).status, 400);
    let count = |console: &Console, query: &str| {
        console.get(&format!("/api/v1/audit?{query}"), NOTHING).json()["events"].as_array().unwrap().len()
    };
    assert_eq!(count(&console, "topic=pay.old&user=User:ANONYMOUS"), 2);

    let masked = console_of(&dev, &["--mask", "__odradek_*:value.principal"]);
    assert_eq!([count(&masked, "topic=pay.old"), count(&masked, "topic=pay.old&user=ANONYMOUS")], [2, 0]);
    let page = masked.get("/audit", NOTHING).body;
    assert!(page.contains("A mask") && !page.contains("ANONYMOUS"), "{page}");
    let hiding = console_of(&dev, &["--no-records"]);
    assert_eq!(["/audit", "/api/v1/audit"].map(|path| hiding.get(path, NOTHING).status), [403, 403]);
    assert!(!hiding.get("/topics", NOTHING).body.contains("href=\"/audit"));
}

/// A broker with the audit topic, at which a token's audience is its group. `team` may do everything with topics and groups,
/// and `guest` may only read the topic `public`.
struct Company {
    _broker: Process,
    provider: Arc<TokenProvider>,
    /// The settings of a super user.
    root: PathBuf,
    /// The settings of the listener for tokens, without an account.
    tokens: PathBuf,
}

impl Company {
    fn start() -> Self {
        let provider = TokenProvider::start(SigningKey::ed25519("only").unwrap()).unwrap();
        let [open, secured] = ports::free().unwrap().map(|port| format!("127.0.0.1:{port}"));
        let claims = json!({
            "keys": provider.keys_file(), "issuer": provider.issuer, "audience": ["team", "guest"],
            "userNameClaim": "preferred_username", "groupsClaim": "aud",
        });
        let sasl = json!({"mechanisms": ["OAUTHBEARER"], "oauthBearer": claims});
        let broker = BrokerBuilder::new(provider.folder().join("broker"));
        let config = json!({
            "clusterId": "company",
            "brokerId": 0,
            "listeners": [{"name": "open", "bind": open}, {"name": "secured", "bind": secured, "sasl": sasl}],
            "audit": {"topic": true},
            "config": {
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:ANONYMOUS",
                "group.initial.rebalance.delay.ms": "0",
                "offsets.topic.num.partitions": "1",
                "share.coordinator.state.topic.num.partitions": "1",
                "transaction.state.log.num.partitions": "1",
            },
        });
        broker.configure(config).unwrap();
        let login = format!("{secured}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER");
        let [root, tokens] = [("root", open), ("tokens", login)].map(|(name, settings)| {
            let path = provider.folder().join(name);
            std::fs::write(&path, format!("bootstrap.servers={settings}\n")).unwrap();
            path
        });
        let company = Self { _broker: broker.start().unwrap(), provider, root, tokens };
        wait_until("the audit topic", || run_with_config(&company.root, &["audit"], "").status.success());
        company.run("acl create --principal Group:team --operation all --topic *", "");
        company.run("acl create --principal Group:team --operation all --group *", "");
        company.run("acl create --principal Group:guest --operation read --topic public", "");
        company
    }

    fn run(&self, line: &str, input: &str) -> String {
        succeed(&self.root, &line.split(' ').collect::<Vec<_>>(), input)
    }

    fn header(&self, group: &str) -> String {
        format!("Authorization: Bearer {}", self.provider.token(group).unwrap())
    }

    fn service_arguments(&self) -> [&str; 4] {
        ["--command-config", self.root.to_str().unwrap(), "--login-config", self.tokens.to_str().unwrap()]
    }

    fn start_console(&self, more: &[&str]) -> Console {
        self.start_console_with(&self.tokens, more)
    }

    fn start_console_with(&self, config: &Path, more: &[&str]) -> Console {
        let arguments = ["--oidc-issuer", &self.provider.issuer, "--oidc-client-id", "app", "--allow-changes"];
        Console::start(config, &[&arguments, more].concat(), Stdio::inherit())
    }
}

#[test]
fn changes_through_the_services_are_logged_with_the_person_and_the_address() {
    let company = Company::start();
    let team = company.header("team");
    company.run("topic create by-console", "");
    company.run("topic create by-proxy", "");
    let console = company.start_console(&[]);
    let headers = [&team, "Content-Type: application/json"];
    assert_eq!(console.send("POST /api/v1/changes/delete-topic", &headers, r#"{"name":"by-console"}"#).status, 204);
    let proxy = ProxyProcess::start(&[&company.service_arguments()[..], &["--trusted-proxy=127.0.0.1"]].concat());
    let proxy = proxy.unwrap();
    let api = proxy.api.with_header(&team).with_header("X-Forwarded-For: 203.0.113.7");
    let id = api.get("/v3/clusters").unwrap()["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    assert_eq!(api.send(&format!("DELETE /v3/clusters/{id}/topics/by-proxy"), "").unwrap().status, 204);
    let changes = || {
        let events = console.get("/api/v1/audit?type=change&user=Alice+A.", &team).json()["events"].take();
        summaries(events.as_array().unwrap(), &["name", "via", "result"])
    };
    wait_until("both deletions", || {
        changes() == ["by-proxy rest-proxy 203.0.113.7 ok", "by-console console 127.0.0.1 ok"]
    });

    let denied = console.get("/api/v1/audit", &company.header("guest"));
    assert!(denied.status == 403 && denied.body.contains("ACL for Read"), "{denied:?}");
    let [token, guest] = ["token", "guest"].map(|name| company.provider.folder().join(name));
    std::fs::write(&token, company.provider.token("guest").unwrap()).unwrap();
    let settings = std::fs::read_to_string(&company.tokens).unwrap();
    std::fs::write(&guest, format!("{settings}sasl.oauthbearer.token.endpoint.url=file://{}", token.display()))
        .unwrap();
    assert_has(&error_line(&run_with_config(&guest, &["audit"], "")), "ACL for Read");

    let leader = RegistryProcess::start(&company.service_arguments()).unwrap();
    leader.api.with_header(&team).register("a-value", "AVRO", r#"{"type":"int","doc":"CONFIDENTIAL"}"#).unwrap();
    let follower = RegistryProcess::start(&company.service_arguments()).unwrap();
    let api = follower.api.with_header(&team);
    api.succeed("PUT /config/a-value", &json!({"compatibility": "NONE"})).unwrap();
    assert_eq!(api.call("DELETE /subjects/a-value?permanent=true", &Value::Null).unwrap().0, 404);
    let console = company.start_console(&["--registry", &follower.api.url()]);
    let level = r#"{"subject":"a-value","level":"FULL"}"#;
    assert_eq!(console.send("POST /api/v1/changes/set-compatibility", &headers, level).status, 204);
    let shared = company.start_console(&["--registry", &follower.api.url().replace("://", "://shared:secret@")]);
    let identity = rcgen::generate_simple_self_signed(["console".to_owned()]).unwrap();
    let [keystore, config] = ["console.pem", "console.properties"].map(|name| company.provider.folder().join(name));
    std::fs::write(&keystore, identity.signing_key.serialize_pem() + &identity.cert.pem()).unwrap();
    let certificate =
        format!("schema.registry.ssl.keystore.type=PEM\nschema.registry.ssl.keystore.location={}", keystore.display());
    std::fs::write(&config, format!("{settings}{certificate}\nschema.registry.url=https://localhost:1")).unwrap();
    for console in [shared, company.start_console_with(&config, &[])] {
        let refused = console.send("POST /api/v1/changes/set-compatibility", &headers, level);
        assert!(refused.status == 403 && refused.body.contains("an account of its own"), "{refused:?}");
    }
    let log = || std::fs::read_to_string(leader.process.log()).unwrap();
    let events = || parse_lines(&log());
    wait_until("the last result", || events().len() == 8);
    let expected = [
        "RegisterSchema - begun",
        "RegisterSchema - ok",
        "SetConfig schema-registry 127.0.0.1 begun",
        "SetConfig schema-registry 127.0.0.1 ok",
        "DeleteSubject schema-registry 127.0.0.1 begun",
        "DeleteSubject schema-registry 127.0.0.1 failed",
        "SetConfig schema-registry 127.0.0.1, console 127.0.0.1 begun",
        "SetConfig schema-registry 127.0.0.1, console 127.0.0.1 ok",
    ];
    assert_eq!(summaries(&events(), &["action", "via", "result"]), expected);
    let common = summaries(&events(), &["service", "type", "resource", "name", "principal", "address"]);
    assert_eq!(common, vec![format!("schema-registry change subject a-value {ALICE} 127.0.0.1"); 8]);
    assert!(!log().contains("CONFIDENTIAL"));
}

#[test]
fn a_token_does_not_borrow_the_permissions_of_the_same_persons_other_token() {
    let company = Company::start();
    let [team, guest] = ["team", "guest"].map(|group| company.header(group));
    let registry = RegistryProcess::start(&company.service_arguments()).unwrap();
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"confidential","type":"int"}]}"#;
    assert_eq!(registry.api.with_header(&team).register("secret-value", "AVRO", schema).unwrap(), 1);
    company.run("topic create public --partitions 1", "");
    company.run("produce public", "\0\0\0\0\u{1}\u{2}\n");
    let console = company.start_console(&["--registry", &registry.api.url()]);
    let record = |header| console.get("/api/v1/topics/public/records/0/0", header).json();
    assert_eq!(record(&team)["value"], r#"{"confidential":1}"#);
    assert!(record(&guest)["valueError"].is_string(), "{}", record(&guest));

    company.run("group alter jobs --set share.auto.offset.reset=earliest", "");
    let proxy = ProxyProcess::start(&company.service_arguments()).unwrap();
    let [team, guest] = [team, guest].map(|header| proxy.api.with_header(&header));
    let mut receipt = Value::Null;
    wait_until("a job", || {
        let (_, mut jobs) = team.call("POST /api/v1/queues/jobs/receive", &json!({"topic": "public"})).unwrap();
        receipt = jobs.pointer_mut("/records/0/receipt").map_or_default(Value::take);
        receipt.is_string()
    });
    let accept = json!({"accept": [receipt]});
    let statuses = [guest, team].map(|api| api.call("POST /api/v1/queues/jobs/acknowledge", &accept).unwrap().0);
    assert_eq!(statuses, [403, 200]);
}
