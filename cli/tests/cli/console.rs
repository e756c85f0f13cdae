// SPDX-License-Identifier: Apache-2.0
//! The changes of the console, by its API and by its forms. The command line checks what they have done.
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use odradek_harness::http::Response;
use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::ONE_OFFSETS_PARTITION;
use crate::http::{Console, NOTHING};
use crate::process::{BINARY, Dev};
use crate::security::{run_with_config, succeed};

/// A Cluster with SCRAM and ACLs, its User `admin` with all rights, and further resources.
pub(crate) fn manifest(brokers: u32, resources: &str) -> String {
    format!(
        r#"
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {{name: demo}}
spec:
  version: 0.1.0
  replicas: {brokers}
  storage: {{type: persistent-claim, volumes: [{{id: 0, size: 1Gi}}]}}
  listeners: [{{name: scram, port: 9093, type: internal, tls: true, authentication: {{type: scram-sha-512}}}}]
  authorization: {{type: simple}}
---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {{name: admin}}
spec:
  clusterRef: {{name: demo}}
  authentication: {{type: scram-sha-512}}
  authorization:
    type: simple
    acls:
    - {{resource: {{type: cluster}}, operations: [All]}}
    - {{resource: {{type: topic, name: "*"}}, operations: [All]}}
    - {{resource: {{type: group, name: "*"}}, operations: [All]}}
---{resources}"#
    )
}

/// The topic `owned` and the user `shop` belong to resources.
const RESOURCES: &str = r"
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: shop}
spec:
  clusterRef: {name: demo}
  authentication: {type: scram-sha-512}
  authorization: {type: simple, acls: [{resource: {type: topic, name: t}, operations: [Read]}]}
---
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {name: owned}
spec: {clusterRef: {name: demo}, partitions: 1, replicas: 1, config: {segment.ms: 7654321}}
";

const JSON: &str = "Content-Type: application/json";
const FORM: &str = "Content-Type: application/x-www-form-urlencoded";

struct Cluster {
    dev: Dev,
    folder: tempfile::TempDir,
}

impl Cluster {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("all.yaml");
        std::fs::write(&file, manifest(3, RESOURCES)).unwrap();
        // With one byte a second, a move does not end before it is cancelled.
        let settings = ["--set", "follower.replication.throttled.rate=1", ONE_OFFSETS_PARTITION];
        let dev = Dev::start(&[&["--file", file.to_str().unwrap()], &settings[..]].concat());
        let cluster = Self { dev, folder };
        // The brokers get the resources a moment after the controller.
        wait_until("the resources", || {
            run_with_config(&cluster.config(), &["topic", "describe", "owned"], "").status.success()
                && cluster.accepts("shop", &cluster.password("shop"))
        });
        cluster
    }

    fn path(&self, user: &str, key: &str) -> PathBuf {
        Path::new(self.dev.ready["users"][user].as_str().unwrap()).join(key)
    }

    fn config(&self) -> PathBuf {
        self.path("admin", "client.properties")
    }

    fn password(&self, user: &str) -> String {
        std::fs::read_to_string(self.path(user, "password")).unwrap()
    }

    /// The header with a session of this User.
    fn session(&self, console: &Console, user: &str) -> String {
        console.log_in(user, &self.password(user), "/").cookie()
    }

    fn ok(&self, line: &str, input: &str) -> String {
        succeed(&self.config(), &line.split(' ').collect::<Vec<_>>(), input)
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"), "")).unwrap()
    }

    fn has(&self, list: &str, text: &str) -> bool {
        self.ok(&format!("{list} list -o json"), "").contains(&format!("\"{text}\""))
    }

    fn committed(&self) -> Value {
        self.json("group describe g")["partitions"][0]["committed"].take()
    }

    fn accepts(&self, user: &str, password: &str) -> bool {
        let settings = std::fs::read_to_string(self.config()).unwrap().replace(&self.password("admin"), password);
        let path = self.folder.path().join("other.properties");
        std::fs::write(&path, settings.replace("\"admin\"", &format!("\"{user}\""))).unwrap();
        run_with_config(&path, &["topic", "list"], "").status.success()
    }

    /// All that the changes of [`changes`] could alter.
    fn state(&self) -> Vec<String> {
        let lines =
            ["topic list", "topic describe t", "topic describe owned", "group describe g", "user list", "acl list"];
        lines.map(|line| self.ok(line, "")).into()
    }
}

/// One change, as a request to the API and as a submitted form.
struct Change {
    operation: &'static str,
    json: Value,
    url: String,
    form: String,
}

impl Change {
    /// Sends it with a session, from a page of this site.
    fn send(&self, console: &Console, by_form: bool, session: &str, site: &str) -> Response {
        let site = format!("Sec-Fetch-Site: {site}");
        if by_form {
            return console.send(&format!("POST {}", self.url), &[session, &site, FORM], &self.form);
        }
        let request = format!("POST /api/v1/changes/{}", self.operation);
        console.send(&request, &[session, &site, JSON], &self.json.to_string())
    }
}

/// Each change, in an order in which all succeed. The first six are about the topic, the last five about the user.
fn changes(topic: &str, user: &str, broker: i64) -> [Change; 13] {
    let change =
        |operation, json, url: &str, form: &str| Change { operation, json, url: url.into(), form: form.into() };
    let page = |page: &str| format!("/topics/{topic}/{page}");
    let acl = json!({
        "principal": format!("User:{user}"), "permission": "Allow", "operation": "Read",
        "resourceType": "Topic", "patternType": "Literal", "resourceName": "t", "host": "*",
    });
    let fields = acl.as_object().unwrap().iter().map(|(name, value)| format!("{name}={}", value.as_str().unwrap()));
    let fields = fields.collect::<Vec<_>>().join("&");
    [
        change(
            "create-topic",
            json!({"name": topic, "partitions": 1, "replicas": 1, "settings": {"segment.ms": "7654321"}}),
            "/create-topic",
            &format!("name={topic}&partitions=1&replicas=1&settings=segment.ms%3D7654321%0D%0A"),
        ),
        change("alter-topic", json!({"name": topic, "partitions": 2}), &page("add-partitions"), "partitions=2"),
        change(
            "alter-topic",
            json!({"name": topic, "set": {"retention.ms": "3600000"}, "unset": ["segment.ms"]}),
            &page("change-settings"),
            "before=segment.ms%3D7654321&settings=retention.ms%3D3600000&confirmed=true",
        ),
        change(
            "move-replicas",
            json!({"topic": topic, "partition": 0, "replicas": [broker]}),
            &page("move-replicas"),
            &format!("partition=0&replicas={broker}"),
        ),
        change("cancel-move", json!({"topic": topic, "partition": 0}), &page("cancel-move"), "partition=0"),
        change("delete-topic", json!({"name": topic}), &page("delete"), &format!("confirm={topic}")),
        change(
            "reset-offsets",
            json!({"group": "g", "target": {"offsets": [{"topic": "t", "partition": 0, "offset": 1}]}}),
            "/group/reset?name=g",
            "offsets=t-0%3D1",
        ),
        change("delete-group", json!({"name": "g"}), "/group/delete?name=g", "confirm=g"),
        change(
            "create-user",
            json!({"name": user, "password": "first-secret"}),
            "/create-user",
            &format!("name={user}&password=first-secret"),
        ),
        change(
            "set-password",
            json!({"name": user, "password": "second-secret"}),
            &format!("/user/password?name={user}"),
            "password=second-secret",
        ),
        change("create-acl", acl.clone(), "/create-acl", &fields),
        change("delete-acl", acl, &format!("/delete-acl?{fields}"), ""),
        change("delete-user", json!({"name": user}), &format!("/user/delete?name={user}"), &format!("confirm={user}")),
    ]
}

/// The changes of a deleted topic. `console_backup` tests their success, which needs a backup.
fn deleted_topic_changes() -> [Change; 2] {
    let id = "7".repeat(32);
    let topic = json!({"name": "t", "id": id});
    let change = |operation, json, page: &str, form: &str| Change {
        operation,
        json,
        url: format!("/backup/{page}?name=t&id={id}"),
        form: form.into(),
    };
    [
        change("restore-topic", json!({"topic": topic}), "restore", "newName=t"),
        change("purge-topic", topic, "purge", "confirm=t"),
    ]
}

/// The changes of records, queues, quotas and schemas. The browser check `forms` tests their success.
fn further_changes() -> [Change; 6] {
    let change =
        |operation, json, url: &str, form: &str| Change { operation, json, url: url.into(), form: form.into() };
    let quota = json!({"entity": [{"kind": "user", "name": "bob"}], "set": {"producer_byte_rate": "1"}});
    let settings = json!({"name": "q", "set": {"share.delivery.count.limit": "3"}});
    [
        change("empty-topic", json!({"name": "t"}), "/topics/t/empty", "confirm=t"),
        change("create-queue", json!({"name": "q"}), "/create-queue", "name=q"),
        change("alter-group", settings, "/group/change-settings?name=q", "share.delivery.count.limit=3"),
        change("alter-quota", quota, "/set-quota", "scope=user&user=bob&producer_byte_rate=1"),
        change(
            "register-schema",
            json!({"subject": "t", "schema": "{}"}),
            "/register-schema",
            "subject=t&schema=%7B%7D",
        ),
        change(
            "set-compatibility",
            json!({"subject": "t", "level": "NONE"}),
            "/schema/compatibility?subject=t",
            "level=NONE",
        ),
    ]
}

/// The text between two others.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("no {start}: {text}")).0
}

#[test]
fn each_change_is_made_by_the_api_and_by_its_form_and_is_logged() {
    let cluster = Cluster::start();
    let log = cluster.folder.path().join("log");
    let file = std::fs::File::create(&log).unwrap();
    let console = Console::start(&cluster.config(), &["--login", "--allow-changes"], file.into());
    let session = cluster.session(&console, "admin");
    cluster.ok("topic create t", "");
    cluster.ok("produce t", "0\n1\n2\n");
    for (by_form, topic) in [(false, "by-api"), (true, "by-form")] {
        let make = |index: usize, broker| {
            let change = &changes(topic, "bob", broker)[index];
            let form = console.get(&change.url, &session);
            assert!(form.status == 200 && form.body.contains("id=\"command\""), "{}: {form:?}", change.url);
            let response = change.send(&console, by_form, &session, "same-origin");
            let expected: &[u16] = if by_form { &[303] } else { &[200, 204] };
            assert!(expected.contains(&response.status), "{}: {response:?}", change.url);
        };
        let described = || cluster.json(&format!("topic describe {topic}"));
        make(0, 0);
        assert_eq!(described()["settings"], json!({"segment.ms": "7654321"}));
        make(1, 0);
        make(2, 0);
        let before = described();
        assert_eq!(before["settings"], json!({"retention.ms": "3600000"}));
        assert_eq!(before["partitions"].as_array().unwrap().len(), 2);
        cluster.ok(&format!("produce {topic} -p 0"), &format!("{}\n", "x".repeat(100_000)).repeat(150));
        let other = (before["partitions"][0]["leader"].as_i64().unwrap() + 1) % 3;
        let moves = || cluster.json("topic move list")["moves"].take();
        make(3, other);
        wait_until("the move is listed", || moves()[0]["adding"][0]["broker"] == other);
        make(4, 0);
        let replicas = &before["partitions"][0]["replicas"];
        wait_until("the old replicas are back", || described()["partitions"][0]["replicas"] == *replicas);
        make(5, 0);
        assert!(!cluster.has("topic", topic));

        cluster.ok("group reset g --topic t --to end --yes", "");
        make(6, 0);
        assert_eq!(cluster.committed(), 1);
        make(7, 0);
        assert!(!cluster.has("group", "g"));

        make(8, 0);
        assert!(cluster.accepts("bob", "first-secret"));
        make(9, 0);
        // No request tells whether a broker has a replaced password, so the change does not wait for that.
        wait_until("only the new password is accepted", || {
            cluster.accepts("bob", "second-secret") && !cluster.accepts("bob", "first-secret")
        });
        make(10, 0);
        assert!(cluster.has("acl", "User:bob"));
        assert!(between(&console.get("/topics/t/access", &session).body, "May read", "May write").contains(">bob<"));
        make(11, 0);
        assert!(!cluster.has("acl", "User:bob"));
        make(12, 0);
        assert!(!cluster.has("user", "bob"));
    }
    assert_eq!(changes("t", "bob", 0)[0].send(&console, false, &session, "same-origin").status, 409);

    let log = std::fs::read_to_string(log).unwrap();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("console change")).collect();
    assert!(lines.len() == 27 && lines.iter().all(|line| line.contains("\"admin\"")), "{log}");
    assert!(["\"create topic\"", "\"by-api\"", "\"ok\""].iter().all(|text| lines[0].contains(text)), "{log}");
    assert!(lines[26].contains("\"failed\"") && !log.contains("-secret"), "{log}");
}

#[test]
fn changes_are_refused_by_default_from_other_origins_without_rights_and_for_resources() {
    let cluster = Cluster::start();
    cluster.ok("topic create t --replicas 1 --set segment.ms=7654321", "");
    cluster.ok("produce t", "0\n1\n2\n");
    cluster.ok("group reset g --topic t --to end --yes", "");
    cluster.ok("user create bob", "word");
    let before = cluster.state();
    let (console, reading) = (Console::of(&cluster.dev), Console::start(&cluster.config(), &[], Stdio::inherit()));
    let (admin, shop) = (cluster.session(&console, "admin"), cluster.session(&console, "shop"));
    let refused = |response: Response, status: u16, text: &str| {
        assert!(response.status == status && response.body.contains(text), "{text}: {response:?}");
    };
    for by_form in [false, true] {
        for change in changes("t", "bob", 0).into_iter().chain(deleted_topic_changes()).chain(further_changes()) {
            refused(change.send(&reading, by_form, NOTHING, "same-origin"), 403, "--allow-changes");
            for site in ["same-site", "cross-site"] {
                refused(change.send(&console, by_form, &admin, site), 403, "another origin");
            }
            let reason = if change.url.contains("schema") { "of the schema registry" } else { "ACLs do not allow" };
            refused(change.send(&console, by_form, &shop, "same-origin"), 403, reason);
        }
        for change in changes("owned", "shop", 0).iter().filter(|change| !change.url.starts_with("/group")) {
            refused(change.send(&console, by_form, &admin, "same-origin"), 409, "belongs to the");
        }
    }
    assert_eq!(cluster.state(), before);
    assert!(cluster.accepts("bob", "word") && cluster.accepts("shop", &cluster.password("shop")));

    // The page has the resource with the change, but only for an account that may see the topic's settings.
    let page = "/topics/owned/add-partitions?partitions=5";
    let yaml = console.get(page, &admin).body;
    assert!(["kind: Topic", "partitions: 5", "segment.ms: 7654321"].iter().all(|it| yaml.contains(it)), "{yaml}");
    let hidden = console.get(page, &shop);
    assert!(hidden.status == 403 && !hidden.body.contains("7654321"), "{hidden:?}");
    // An account that may not describe an object gets the same responses whether or not it has a resource.
    for (owned, unowned) in changes("owned", "admin", 0).iter().zip(&changes("other", "guest", 0)) {
        let responses = |change: &Change| {
            let (path, query) = change.url.split_once('?').unwrap_or((&change.url, ""));
            let preview = format!("POST {path}/preview?{query}");
            let headers = [&shop, "Sec-Fetch-Site: same-origin", FORM, "Accept: text/plain"];
            let previews = [&headers[..], &headers[..3]].map(|headers| console.send(&preview, headers, &change.form));
            let changes = [false, true].map(|by_form| change.send(&console, by_form, &shop, "same-origin"));
            let text = |it: &Response| (it.status, it.body.replace("owned", "other").replace("admin", "guest"));
            previews.iter().chain(&changes).map(text).collect::<Vec<_>>()
        };
        assert_eq!(responses(owned), responses(unowned), "{}", owned.url);
    }
    let has_button = |console: &Console, session| console.get("/users", session).body.contains("/create-user");
    assert_eq!(
        [has_button(&console, &admin), has_button(&console, &shop), has_button(&reading, NOTHING)],
        [true, false, false]
    );
}

#[test]
fn a_form_keeps_wrong_input_and_a_deletion_needs_the_name() {
    let dev = Dev::start(&[]);
    let console = Console::of(&dev);
    let wrong = console.post("/create-topic", NOTHING, "name=t&partitions=7&replicas=&settings=no.such%3D%3Cb%3E");
    assert!(
        wrong.status == 400 && between(&wrong.body, "id=\"field-settings-error\"", "</p>").contains("no.such"),
        "{wrong:?}"
    );
    assert!(wrong.body.contains("value=\"7\"") && wrong.body.contains("no.such=&lt;b&gt;</textarea>"), "{wrong:?}");
    assert!(wrong.body.contains("odradek topic create t --partitions 7 --set 'no.such=&lt;b&gt;'"), "{wrong:?}");
    let wrong = console.post("/create-user", NOTHING, "name=&password=hunter2");
    assert!(wrong.body.contains("field-name-error") && !wrong.body.contains("hunter2"), "{wrong:?}");

    // A setting that another client has changed meanwhile stays.
    dev.ok(&["topic", "create", "t", "--set", "retention.ms=2", "--set", "segment.ms=7654321"]);
    let form = "before=retention.ms%3D1&settings=retention.ms%3D1%0D%0Acleanup.policy%3Dcompact&confirmed=true";
    assert_eq!(console.post("/topics/t/change-settings", NOTHING, form).status, 303);
    let expected = json!({"cleanup.policy": "compact", "retention.ms": "2", "segment.ms": "7654321"});
    assert_eq!(dev.json(&["topic", "describe", "t"])["settings"], expected);

    for (url, form, status) in [
        ("/topics/t/delete", "confirm=u", 400),
        ("/topics/t/delete?confirm=t", "", 400),
        ("/topics/t/delete/preview", "confirm=t", 200),
    ] {
        assert_eq!(console.post(url, NOTHING, form).status, status, "{url}");
    }
    assert_eq!(dev.json(&["topic", "list"])[0]["name"], "t");
}

#[test]
fn a_reset_commits_the_offsets_of_its_preview_and_its_command_takes_it_back() {
    // The name is safe only in quotes, and a browser would change its line break in a field.
    const GROUP: &str = "-a b\n$(exit)";
    const URL: &str = "/group/reset?name=-a%20b%0A%24%28exit%29";
    let dev = Dev::start(&["--set", "group.initial.rebalance.delay.ms=0", ONE_OFFSETS_PARTITION]);
    let console = Console::of(&dev);
    let describe = || dev.run_with(&["group", "describe", "-o", "json", "--", GROUP], b"").stdout;
    let described = || serde_json::from_slice::<Value>(&describe()).unwrap();
    let committed = || described()["partitions"][0]["committed"].take();
    dev.ok(&["topic", "create", "t"]);
    dev.ok_with(&["produce", "t"], b"0\n1\n2\n");
    dev.ok(&["group", "reset", "--topic", "t", "--to", "1", "--", GROUP]);

    let location = console.post(&URL.replace('?', "/preview?"), NOTHING, "topic=&to=end");
    let preview = console.get(location.header("location").unwrap(), NOTHING).body;
    assert_eq!(between(&preview, "name=\"offsets\" value=\"", "\""), "t-0=3");
    dev.ok_with(&["produce", "t"], b"3\n4\n");
    for form in ["to=end", "to=end&offsets=t-0%3D6"] {
        assert_eq!((console.post(URL, NOTHING, form).status, committed()), (409, json!(1)), "{form}");
    }
    let done = console.post(URL, NOTHING, "to=end&offsets=t-0%3D3");
    assert_eq!((done.status, committed()), (303, json!(3)));

    let page = console.get(done.header("location").unwrap(), &done.cookie()).body;
    let undo = between(between(&page, "Undo", "/pre>"), "<pre>odradek", "<");
    let shell = Command::new("bash").args(["-c", &format!("\"$0\"{undo}"), BINARY]).output().unwrap();
    assert_eq!((shell.status.success(), committed()), (true, json!(1)), "{undo}: {shell:?}");

    let mut member = dev.command(&["consume", "t", &format!("--group={GROUP}")]).spawn().unwrap();
    wait_until("the group has a member", || described()["state"] == "Stable");
    let preview = console.get(&format!("{URL}&to=0"), NOTHING).body;
    let refused = console.post(URL, NOTHING, "to=0&offsets=t-0%3D0");
    let id = described()["members"][0]["id"].take();
    member.kill().unwrap();
    member.wait().unwrap();
    assert!(between(&preview, "Stop these members first", "</table>").contains(id.as_str().unwrap()), "{preview}");
    assert_eq!(refused.status, 409);
}
