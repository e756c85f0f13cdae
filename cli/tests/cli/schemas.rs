// SPDX-License-Identifier: Apache-2.0
//! `odradek schema`, and records with schemas in the commands and the console.
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use odradek_harness::{ProxyApi, ProxyProcess, RegistryApi, RegistryProcess, wait_until};
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::{BINARY, Dev};
use crate::security::{Secured, run_with_config, succeed};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"total","type":"int"},
    {"name":"payer","type":["null",{"type":"record","name":"Payer","fields":[{"name":"card","type":"string"}]}]}]}"#;
const SMALL: &str = r#"{"total":1,"payer":null}"#;
const LARGE: &str = r#"{"total":200,"payer":{"card":"secret-card"}}"#;

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Starts a gateway that responds to every request with this status, and returns its URL.
fn start_gateway(status: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            if BufReader::new(&stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").unwrap();
            }
        }
    });
    url
}

impl Dev {
    /// `arguments` are the subject, and further options.
    fn register(&self, arguments: &str, format: &str, text: &str) {
        self.ok_with(&words(&format!("schema register {arguments} /dev/stdin --type {format}")), text.as_bytes());
    }

    fn call_registry(&self, request: &str, body: &Value) -> (u16, Value) {
        RegistryApi::of_dev(&self.ready).call(request, body).unwrap()
    }

    fn set_alias(&self, subject: &str, target: &str) {
        assert_eq!(self.call_registry(&format!("PUT /config/{subject}"), &json!({"alias": target})).0, 200);
    }

    /// Makes the first records of `t` dead letters of the queue `q`.
    fn reject_jobs(&self, count: usize) {
        self.ok(&words("topic create dlq.t --partitions 1 --set errors.deadletterqueue.group.enable=true"));
        self.ok(&words(
            "group alter q --set share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.t",
        ));
        self.ok(&words(&format!("consume t --raw --queue q --acknowledge reject -n {count} -o json")));
        wait_until("the dead letters", || self.records("dlq.t", &["--raw"]).len() == count);
    }

    /// The topic `t` with [`SMALL`], [`LARGE`], a record of an unknown schema, and a damaged one.
    fn with_orders() -> Self {
        let dev = Self::start(&[
            ONE_OFFSETS_PARTITION,
            "--set=group.initial.rebalance.delay.ms=0",
            "--set=share.coordinator.state.topic.num.partitions=1",
        ]);
        dev.register("t-value", "avro", ORDER);
        dev.ok_with(&words("produce t --create --value-schema latest"), format!("{SMALL}\n{LARGE}").as_bytes());
        dev.ok_with(&words("produce t"), b"\0\0\0\0\x63secret-card\n\0\0\0\0\x01\x02\x02\x7esecret-card");
        dev
    }
}

#[test]
fn each_format_is_encoded_as_confluent_does_and_decoded() {
    let dev = Dev::start(&[]);
    dev.register("a/b", "protobuf", "syntax = 'proto3'; message Money { int32 euro_cents = 1; }");
    let payment = "syntax = 'proto3'; import 'm.proto'; message First {} message Payment { Money sum = 1; }";
    let xsd = r#"<xs:schema xmlns:xs="http://www.w3.org/2001/XMLSchema"><xs:element name="a"/></xs:schema>"#;
    for (format, references, schema, options, value, bytes) in [
        ("avro", "", ORDER, "1", SMALL, "\x02\x02\0"),
        (
            "protobuf",
            "-r m.proto=a/b",
            payment,
            "latest --value-message Payment",
            r#"{"sum":{"euro_cents":5}}"#,
            "\x03\x02\x02\x0a\x02\x08\x05",
        ),
        ("json", "", r#"{"required":["a"]}"#, "id:4", r#"{"a":1}"#, "\x04{\"a\":1}"),
        ("xsd", "", xsd, "latest", "<a/>", "\x05<a/>"),
    ] {
        dev.register(&format!("{format}-value {references}"), format, schema);
        let produce = format!("produce {format} --create --value-schema {options} --value");
        dev.ok(&words(&format!("{produce} {value}")));
        assert_has(&dev.error(&words(&format!("{produce} {{\"b\":1}}"))), "has a wrong value");
        assert_eq!(dev.ok(&["consume", format, "-e", "--raw"]), format!("\0\0\0\0{bytes}\n"));
        assert_eq!(dev.ok(&["consume", format, "-e"]), format!("{value}\n"));
    }

    dev.register("log-value", "avro", "\"string\"");
    dev.ok(&words("produce log --create --value-schema 1 --value [INFO]"));
    assert_eq!(dev.ok(&words("consume log -e")), "[INFO]\n");

    // An id in a header, a tombstone, and a record beyond the small budget.
    let in_header = json!({"value": "\x02\0", "headers": [{"key": "__value_schema_id", "value": "\0\0\0\0\x02"}]});
    dev.ok_with(&words("produce avro --input json"), in_header.to_string().as_bytes());
    let long = LARGE.replace("secret", &"x".repeat(200_000));
    dev.ok_with(&words("produce avro --value-schema 1 --empty-as-null"), format!("\n{long}").as_bytes());
    let values: Vec<_> = dev.records("avro", &[]).iter().map(|record| record["value"].clone()).collect();
    assert_eq!(json!(values), json!([SMALL, SMALL, null, long]));

    let decoded = dev.ok(&words("consume avro -e -n 1 -o json"));
    let copy = dev.run_with(&words("produce avro --input json"), decoded.as_bytes());
    assert_has(&String::from_utf8_lossy(&copy.stderr), "has a decoded value");
    let bad_default = r#"{"type":"record","name":"R","fields":[{"name":"f","type":"int","default":null}]}"#;
    for (subject, text) in [("new", "\"no type\""), ("avro-value", "\"no type\""), ("new", bad_default)] {
        let checked = dev.run_with(&["schema", "check", subject, "/dev/stdin", "-t", "avro"], text.as_bytes());
        assert_eq!(checked.status.code(), Some(1), "{checked:?}");
    }
    dev.ok(&words("schema delete xsd-value --yes"));
    assert_eq!(dev.json(&words("schema delete xsd-value --permanent --yes"))["versions"], json!([1]));
}

#[test]
fn records_that_cannot_be_decoded_stop_no_reader() {
    let dev = Dev::with_orders();
    dev.ok(&words("group alter q --set share.auto.offset.reset=earliest"));
    let read = |options: &str| -> Vec<Value> {
        let output = dev.run_with(&words(&format!("consume t -n 4 -o json {options}")), b"");
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains("stays bytes"),
            "{output:?}"
        );
        String::from_utf8(output.stdout).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    for options in ["", "--group g", "--queue q"] {
        let records = read(options);
        assert_eq!([&records[0]["value"], &records[1]["value"]], [SMALL, LARGE], "{options}");
        assert_has(records[2]["valueError"].as_str().unwrap(), "40403");
        assert_has(records[3]["valueError"].as_str().unwrap(), "schema 1: ");
    }
    // Binary keys that resemble many unknown ids do not keep a value from being decoded.
    let lines: Vec<_> = (1000..1120).map(|key| format!("\0{key}:\n")).collect();
    dev.ok_with(
        &words("produce keys --create --key-separator : --partition 0"),
        (lines.concat() + ":\0\0\0\0\x01\x02\0").as_bytes(),
    );
    assert_has(&String::from_utf8_lossy(&dev.run_with(&words("consume keys -e"), b"").stdout), SMALL);
    // This registry hangs for longer than the time between two heartbeats.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let records = read(&format!("--group h --registry http://{}", silent.local_addr().unwrap()));
    assert_has(records[3]["valueError"].as_str().unwrap(), "did not respond");
    assert_eq!(read(&format!("--registry http://127.0.0.1:1,{}", dev.registry_url()))[1]["value"], LARGE);
}

#[test]
fn a_filter_reports_what_it_cannot_decode_and_does_not_pass_a_failed_lookup() {
    let dev = Dev::with_orders();
    let run = |command: &str| dev.run_with(&words(&format!("{command} --filter value.total>100")), b"");
    let consumed = run("consume t -e");
    assert_eq!(String::from_utf8_lossy(&consumed.stdout).trim(), LARGE);
    assert_has(&String::from_utf8_lossy(&consumed.stderr), "skipped offsets 2 to 3 of t-0");

    // Nothing on the default port belongs to this cluster, as if its registry were down.
    let undiscovered = run("consume t -e --group g --registry=");
    assert_eq!(undiscovered.status.code(), Some(1), "{undiscovered:?}");
    assert_eq!(String::from_utf8_lossy(&run("consume t -e --group g").stdout).trim(), LARGE);

    dev.reject_jobs(4);
    for command in ["queue peek q --dead", "queue redrive q --yes"] {
        let output = run(&format!("{command} --registry http://127.0.0.1:1"));
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_has(&String::from_utf8_lossy(&output.stderr), "stopped at offset 0 of dlq.t-0");
    }
    for gateway in ["403 Forbidden", "404 Not Found"].map(start_gateway) {
        let stopped = run(&format!("queue peek q --dead --registry {gateway}"));
        assert_has(&String::from_utf8_lossy(&stopped.stderr), "stopped at offset 0 of dlq.t-0");
        let consumed = run(&format!("consume t -n 1 --registry {gateway},{}", dev.registry_url()));
        assert_eq!(String::from_utf8_lossy(&consumed.stdout).trim(), LARGE);
    }
    assert_has(&String::from_utf8_lossy(&run("queue peek q --dead").stdout), "the filter cannot read the value");
    let progress = dev.json(&words("queue redrive q --yes --filter value.total>100"));
    assert_eq!(json!([progress["redriven"], progress["notSelected"], progress["unchecked"]]), json!([1, 1, 2]));
}

#[test]
fn masks_hold_for_decoded_records_also_without_the_registry() {
    let (dev, folder) = (Dev::with_orders(), tempfile::tempdir().unwrap());
    dev.ok(&words("topic create copies"));
    let envelope =
        "syntax = 'proto3'; import 'google/protobuf/any.proto'; message E { google.protobuf.Any payer = 1; }";
    dev.register("t2-value", "protobuf", envelope);
    let packed = json!({"value": "\0\0\0\0\x02\0\n\x0f\n\x03x/P\x12\x08\n\x06secret"});
    dev.ok_with(&words("produce t2 --create --input json --partition 0"), packed.to_string().as_bytes());
    for (registry, is_up) in [(dev.registry_url(), true), ("http://127.0.0.1:1", false)] {
        let config = folder.path().join("client.properties");
        std::fs::write(&config, format!("bootstrap.servers={}\nschema.registry.url={registry}", dev.bootstrap()))
            .unwrap();
        let console = Console::start(&config, &["--mask=t*:value.payer.card", "--allow-changes"], Stdio::null());
        let records = (1..4).flat_map(|offset| ["", "/value"].map(|part| format!("/records/0/{offset}{part}")));
        for path in records.chain([String::new(), "/export".to_owned()]) {
            let body = console.get(&format!("/topics/t{path}"), NOTHING).body;
            assert!(body.contains("***") && !body.contains("secret"), "{path}: {body}");
        }
        let expected = if is_up { LARGE.replace("secret-card", "***") } else { "***".to_owned() };
        assert_eq!(console.get("/topics/t/records/0/1/value", NOTHING).body, expected);
        let expected = if is_up { r#"{"payer":{"type_url":"x/P","value":"***"}}"# } else { "***" };
        assert_eq!(console.get("/topics/t2/records/0/0/value", NOTHING).body, expected);
        for (filter, matches) in [("secret", 0), ("value.payer.card:s", 0), ("value.total%3E100", 1)] {
            let stream = console.get(&format!("/api/v1/topics/t/records?filter={filter}"), NOTHING).body;
            let end: Value = serde_json::from_str(stream.lines().last().unwrap()).unwrap();
            if is_up {
                assert_eq!(json!([end["read"], end["matched"], end["unchecked"]]), json!([4, matches, 2]), "{filter}");
            } else {
                assert_eq!(
                    json!([end["type"], end["status"], end["unread"]]),
                    json!(["error", 503, "0:0-4"]),
                    "{filter}"
                );
            }
        }
        assert_eq!(console.post("/topics/t/copy", NOTHING, "records=0:1&target=copies").status, 303);
    }
    assert_eq!(dev.ok(&words("consume copies -e --raw")), "***\n***\n");
}

#[test]
fn another_context_cannot_rename_a_masked_field() {
    let (dev, folder) = (Dev::start(&[]), tempfile::tempdir().unwrap());
    let (renamed, masked) = (ORDER.replace("card", "note"), LARGE.replace("secret-card", "***"));
    // Each of them gets id 1.
    dev.register("shop.Order", "avro", ORDER);
    dev.register("untouched-value", "avro", ORDER);
    dev.register(":.x:renamed-value", "avro", &renamed);
    dev.set_alias("aliased-value", ":.x:renamed-value");
    let config = folder.path().join("client.properties");
    std::fs::write(
        &config,
        format!("bootstrap.servers={}\nschema.registry.url={}", dev.bootstrap(), dev.registry_url()),
    )
    .unwrap();
    let console = Console::start(&config, &["--mask=*:value.payer.card"], Stdio::null());
    for (topic, expected) in [("renamed", "***"), ("aliased", "***"), ("untouched", masked.as_str())] {
        dev.ok(&["produce", topic, "--create", "--value-schema=1", "--value-subject=shop.Order", "--value", LARGE]);
        assert_eq!(console.get(&format!("/topics/{topic}/records/0/0/value"), NOTHING).body, expected, "{topic}");
    }

    // The header of a dead letter names a topic for which the id stands for another schema.
    let repaired = LARGE.replace("card", "note");
    dev.ok(&["produce", "renamed", "--value-schema=1", "--header=__dlq.errors.topic=untouched", "--value", &repaired]);
    assert_eq!(dev.records("renamed", &[])[1]["value"], repaired.as_str());
    assert_eq!(console.get("/topics/renamed/records/0/1/value", NOTHING).body, "***");

    // Without its alias, a topic falls back to an unrelated subject of the default context.
    dev.set_alias("removed-value", ":.x:renamed-value");
    dev.ok(&["produce", "removed", "--create", "--value-schema=1", "--value", &repaired]);
    assert_eq!(dev.call_registry("DELETE /config/removed-value", &Value::Null).0, 200);
    assert_eq!(console.get("/topics/removed/records/0/0/value", NOTHING).body, "***");

    // The target of an alias exists in two contexts, and has id 2 in both.
    dev.register(":.x:shop", "avro", ORDER);
    dev.set_alias("twin-value", "shop");
    dev.ok(&["produce", "twin", "--create", "--value-schema=id:2", "--value", LARGE]);
    dev.register("shop", "avro", &renamed);
    assert_eq!(console.get("/topics/twin/records/0/0/value", NOTHING).body, "***");
}

#[test]
fn references_belong_to_the_context_in_which_the_schema_was_found() {
    const VALUE: &str = r#"{"answer":"YES"}"#;
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION, "--set=share.coordinator.state.topic.num.partitions=1"]);
    let form = r#"{"type":"record","name":"Form","fields":[{"name":"answer","type":"Z"}]}"#;
    // The form has id 2 and the same GUID in both contexts.
    for (context, subject, symbols) in [("", "other", ["NO", "YES"]), (":.east:", "t-value", ["YES", "NO"])] {
        dev.register(
            &format!("{context}z"),
            "avro",
            &json!({"type": "enum", "name": "Z", "symbols": symbols}).to_string(),
        );
        dev.register(&format!("{context}{subject} -r Z=z"), "avro", form);
    }
    dev.set_alias("u-value", ":.east:t-value");
    dev.register(":.east:later", "avro", r#"{"type":"enum","name":"Z","symbols":["MAYBE","YES"]}"#);
    dev.set_alias(":.east:z", "later");

    let api = RegistryApi::of_dev(&dev.ready).with_header("Confluent-Accept-Unknown-Properties: true");
    let guid = api.get("/subjects/:.east:t-value/versions/1").unwrap()["guid"].as_str().unwrap().replace('-', "");
    let with_guid = [&[1_u8][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes(), &[0]].concat();
    for topic in ["t", "u"] {
        for schema in ["id:2", "latest"] {
            dev.ok(&["produce", topic, "--create", "--value-schema", schema, "--value", VALUE]);
        }
        assert_eq!(dev.ok(&["consume", topic, "-e", "--raw"]), "\0\0\0\0\x02\0\n".repeat(2));
        let proxy = ProxyApi::of_dev(&dev.ready);
        assert_eq!(proxy.send(&format!("POST /api/v1/topics/{topic}/records"), &with_guid).unwrap().status, 200);
        assert_eq!(dev.ok(&["consume", topic, "-e"]), format!("{VALUE}\n").repeat(3));
    }
    dev.reject_jobs(1);
    assert_eq!(dev.json(&words("queue peek q --dead"))["records"][0]["value"], VALUE);
}

#[test]
fn the_console_of_dev_encodes_decodes_and_compares_versions() {
    let dev = Dev::start(&[]);
    let console = Console::of(&dev);
    let page = |path: &str| console.get(path, NOTHING).body;
    assert_has(&page("/schemas"), "No schemas");
    dev.ok(&words("topic create t --partitions 7"));
    dev.register("t-value", "avro", ORDER);
    dev.register("t-value", "avro", &ORDER.replace(r#""int""#, r#""long","doc":"<b>""#));
    dev.register("t-key", "avro", "\"string\"");

    assert_has(&page("/topics/t/write"), r#"value="latest""#);
    let write =
        |value| console.post("/topics/t/write", NOTHING, &format!("key=ada&keySchema=1&valueSchema=1&value={value}"));
    assert_eq!(write("{}").status, 400);
    let written = write(SMALL);
    let record = written.header("location").unwrap().split('?').next().unwrap();
    assert_has(&page(record), "/schemas/1?subject=t-value");
    assert_eq!(page(&format!("{record}/value")), "\0\0\0\0\x01\x02\0");
    assert!(!record.contains(&format!("/records/{}/", odradek_client::partition_of(b"ada", 7))));
    assert_has(&page("/api/v1/topics/t/records?filter=key%3Dada"), r#""key":"ada""#);

    let found = console.get("/schemas/1?subject=other", NOTHING);
    assert_eq!(found.header("location"), Some("/schema?subject=t-value&version=1"));
    assert_has(&page("/schemas?q=VALUE"), "1 subject");
    assert_has(&page("/schema?subject=t-value"), "&lt;b&gt;&quot;\n</ins>");
    let lines: Vec<Value> = serde_json::from_str(&page("/api/v1/subject/difference?subject=t-value")).unwrap();
    let changes: Vec<_> = lines.iter().map(|line| &line["change"]).filter(|change| *change != "same").collect();
    assert_eq!(changes, ["removed", "added", "added"]);
}

#[test]
fn visitors_use_their_own_account_at_the_registry() {
    let cluster = Secured::start();
    let (config, password) = (cluster.path("alice", "client.properties"), cluster.read("alice", "password"));
    succeed(&config, &words("acl create --principal User:* --operation all --transactional-id *"), "");
    succeed(&config, &words("user create bob"), "bobs-password");
    succeed(&config, &words("acl create --principal User:bob --operation read --topic t"), "");
    let registry = RegistryProcess::start(&["--login", "--command-config", config.to_str().unwrap()]).unwrap();
    let settings =
        format!("{}schema.registry.url={}\n", cluster.read("alice", "client.properties"), registry.api.url());
    let login = "basic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=alice";
    let refused = run_with_config(&cluster.write(&format!("{settings}{login}:wrong")), &words("schema list"), "");
    assert_has(&String::from_utf8_lossy(&refused.stderr), "401");
    let config = cluster.write(&format!("{settings}basic.auth.credentials.source=SASL_INHERIT"));
    succeed(&config, &words("schema register private /dev/stdin -t avro"), ORDER);
    succeed(&config, &words("produce t --create --value-schema 1 --value-subject private"), SMALL);

    let console = Console::start(&cluster.write(&format!("{settings}{login}:{password}")), &["--login"], Stdio::null());
    // The schema is in the console's cache when bob reads.
    for (user, password, subjects, field) in
        [("alice", &*password, r#"["private"]"#, "valueSchema"), ("bob", "bobs-password", "[]", "valueError")]
    {
        let cookie = console.log_in(user, password, "/").cookie();
        assert_eq!(console.get("/api/v1/subjects", &cookie).body, subjects);
        assert_has(&console.get("/api/v1/topics/t/records", &cookie).body, field);
    }

    // A registry with an instance on another machine gets credentials only by a setting.
    let other = format!("{},http://elsewhere.invalid", registry.api.url());
    let options = ["--login", "--registry", &other];
    let console = Console::start(&cluster.path("alice", "client.properties"), &options, Stdio::null());
    assert_has(&console.get("/api/v1/subjects", &console.log_in("alice", &password, "/").cookie()).body, "401");
    let mut command = Command::new(BINARY);
    command.args(words("schema list --command-config")).arg(cluster.write(&format!("{settings}{login}:{password}")));
    let refused = command.env("ODRADEK_SCHEMA_REGISTRY_URL", other).output().unwrap();
    assert_has(&String::from_utf8_lossy(&refused.stderr), "the login of another registry");
}

#[test]
fn an_import_keeps_everything_can_be_repeated_and_replaces_nothing() {
    let (source, target) = (Dev::start(&[]), Dev::start(&[]));
    let put = |dev: &Dev, path: &str, body: Value| assert_eq!(dev.call_registry(&format!("PUT {path}"), &body).0, 200);
    let (shared, user) = (r#"{"type":"fixed","name":"Z","size":1}"#, r#"{"type":"array","items":"Z"}"#);
    for text in ["\"int\"", "\"long\"", "\"double\""] {
        source.register("numbers", "avro", text);
    }
    for context in ["", ":.test:"] {
        source.register(&format!("{context}z"), "avro", shared);
        source.register(&format!("{context}a -r Z=z"), "avro", user);
    }
    for deleted in ["numbers --version 1 --permanent", "a", "z"] {
        source.ok(&words(&format!("schema delete --yes {deleted}")));
    }
    for (path, level) in [("/config", "FULL"), ("/config/numbers", "NONE"), ("/config/:.test:", "FORWARD")] {
        put(&source, path, json!({"compatibility": level}));
    }
    put(&source, "/mode/:.test:a", json!({"mode": "READONLY"}));

    let command = ["schema", "import", "--from", source.registry_url()];
    let import = |expected: &str| {
        let output = target.run_with(&command, b"");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            format!("5 subjects: {expected} soft-deleted\n"),
            "{output:?}"
        );
        let paths = "/schemas?subjectPrefix=:*: /schemas?subjectPrefix=:*:&deleted=true \
                     /subjects/:.test:a/versions/1 /contexts /config /config/numbers \
                     /config/:.test: /mode /mode/numbers /mode/a /mode/:.test:a /mode/:.test:z";
        for path in words(paths) {
            let [found, wanted] = [&target, &source].map(|dev| dev.call_registry(&format!("GET {path}"), &Value::Null));
            assert_eq!(found, wanted, "{path}");
        }
    };
    import("6 versions imported, 0 already present, 2");
    let stored = target.records("_schemas", &[]).len();
    import("0 versions imported, 6 already present, 0");
    assert_eq!(target.records("_schemas", &[]).len(), stored);

    source.register("numbers", "avro", "\"string\"");
    source.ok(&words("schema delete numbers --version 2 --yes"));
    // The target must skip the id 7 too.
    source.register("gone", "avro", "\"float\"");
    source.ok(&words("schema delete gone --permanent --yes"));
    // As an interrupted run leaves it.
    put(&target, "/mode/:.test:z?force=true", json!({"mode": "IMPORT"}));
    import("1 version imported, 6 already present, 1");

    source.register("numbers", "avro", "\"bytes\"");
    target.register("numbers", "avro", "\"boolean\"");
    let conflict = target.run_with(&command, b"");
    assert_eq!(conflict.status.code(), Some(1));
    assert_has(
        &String::from_utf8_lossy(&conflict.stdout),
        "version 5 of numbers (id 8): the target has another schema",
    );
}

#[test]
fn a_partly_refused_import_gives_no_id_another_meaning() {
    let (source, target) = (Dev::start(&[]), Dev::start(&[]));
    source.register("z", "avro", r#"{"type":"enum","name":"Z","symbols":["YES","NO"]}"#);
    target.register("z", "avro", r#"{"type":"enum","name":"Z","symbols":["NO","YES"]}"#);
    source.register("a -r Z=z", "avro", r#"{"type":"record","name":"A","fields":[{"name":"z","type":"Z"}]}"#);
    source.register("b -r A=a", "avro", r#"{"type":"array","items":"A"}"#);
    let import = || target.run_with(&["schema", "import", "--from", source.registry_url()], b"");
    let meaning =
        |dev: &Dev, id: i32| dev.call_registry(&format!("GET /schemas/ids/{id}?format=resolved"), &Value::Null);

    assert_eq!(import().status.code(), Some(1));
    target.register("new", "avro", "\"int\"");
    assert_eq!([2, 3].map(|id| meaning(&target, id).0), [404; 2]);

    target.ok(&words("schema delete z --permanent --yes"));
    let repeated = import();
    assert!(repeated.status.success(), "{repeated:?}");
    for id in 1..=3 {
        assert_eq!(meaning(&target, id), meaning(&source, id));
    }
}

#[test]
fn an_import_copies_aliases_and_the_versions_that_they_hide() {
    let (source, target) = (Dev::start(&[]), Dev::start(&[]));
    source.register("old-value", "avro", "\"int\"");
    source.register(":.east:shop", "avro", "\"string\"");
    source.set_alias("old-value", ":.east:shop");
    source.set_alias("new-value", "shop");
    for expected in ["2 versions imported", "2 already present"] {
        let output = target.run_with(&["schema", "import", "--from", source.registry_url()], b"");
        assert!(output.status.success(), "{output:?}");
        assert_has(&String::from_utf8_lossy(&output.stdout), expected);
    }
    for (subject, schema) in [("", "\"int\""), ("old-value", "\"string\""), ("new-value", "\"string\"")] {
        let (_, found) = target.call_registry(&format!("GET /schemas/ids/1?subject={subject}"), &Value::Null);
        assert_eq!(found["schema"], schema, "{subject}");
    }
}

#[test]
fn plain_values_and_incompatible_schemas_are_explained() {
    let dev = Dev::with_orders();
    wait_until("the hint", || dev.warnings(&words("produce t --value {}")).contains("--value-schema latest"));
    for command in ["check", "register"] {
        let output = dev.run_with(&["schema", command, "t-value", "/dev/stdin", "--type=avro"], br#""int""#);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_has(&text, "t-value (version 1, compatibility BACKWARD)");
        assert!(text.contains("does not match") && !text.contains('{'), "{text}");
    }
}

#[test]
fn a_worker_that_ends_without_its_registry_costs_no_job_its_only_attempt() {
    let dev = Dev::with_orders();
    dev.ok(&words("queue create t --attempts 1"));
    let worker = |registry: &str| {
        dev.command(&words("consume t --queue t -n1")).env("ODRADEK_SCHEMA_REGISTRY_URL", registry).spawn().unwrap()
    };
    assert_has(&String::from_utf8_lossy(&worker("").wait_with_output().unwrap().stderr), "--raw");
    let mut waiting = worker(&start_gateway("503 Service Unavailable"));
    let mut notes = BufReader::new(waiting.stderr.take().unwrap()).lines().map(Result::unwrap);
    let note = notes.find(|note| note.contains("error 503")).unwrap();
    crate::signal(&waiting, rustix::process::Signal::INT);
    assert!(waiting.wait_with_output().unwrap().stdout.is_empty());
    assert_has(&note, "keep their attempts");
    assert_eq!(dev.ok(&words("consume t --queue t -n2")), format!("{SMALL}\n{LARGE}\n"));
}

#[test]
fn a_caller_that_gives_up_during_a_lookup_costs_no_job_its_only_attempt() {
    let dev = Dev::with_orders();
    dev.ok(&words("queue create t --attempts 1"));
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    hanging.set_nonblocking(true).unwrap();
    let url = format!("http://{}", hanging.local_addr().unwrap());
    let proxy = ProxyProcess::start(&["-b", dev.bootstrap(), "--registry", &url]).unwrap();
    let (mut caller, mut lookup) = (proxy.api.connect().unwrap(), None);
    caller.write_request("POST /api/v1/queues/t/receive", br#"{"topic": "t", "waitMs": 30000}"#).unwrap();
    wait_until("the lookup", || {
        lookup = hanging.accept().ok();
        lookup.is_some()
    });
    drop(caller);
    let count = |state: &str| dev.json(&words("queue describe t"))["queue"][state].clone();
    wait_until("the end of the lock", || count("locked") == 0);
    assert_eq!(count("waiting"), 4);
}

#[test]
fn a_subject_inherits_its_level_and_its_mode_unless_it_has_its_own() {
    let dev = Dev::start(&[]);
    let file = tempfile::Builder::new().suffix(".avsc").tempfile().unwrap();
    std::fs::write(&file, r#""string""#).unwrap();
    let register = ["schema", "register", "a", file.path().to_str().unwrap()];
    dev.ok(&["schema", "mode", "a", "--set=readonly"]);
    assert_has(&dev.error(&register), "42205");
    assert_eq!(dev.ok(&["schema", "mode", "a", "--unset"]), "subject a: mode READWRITE\n");
    let id = dev.json(&register)["id"].to_string();
    assert_has(&dev.ok(&["schema", "describe", "--id", &id]), "subject a: versions 1");

    dev.ok(&["schema", "compatibility", "--global", "--set=FORWARD"]);
    dev.ok(&["schema", "compatibility", "a", "--set=NONE"]);
    assert_eq!(dev.json(&["schema", "compatibility", "a"]), json!({"subject": "a", "compatibility": "NONE"}));
    assert_has(&dev.refusal(&["schema", "compatibility", ":.:", "--set=NONE"]), "use --global");
    for _ in 0..2 {
        assert_eq!(dev.json(&["schema", "compatibility", "a", "--unset"])["compatibility"], "FORWARD");
    }
    assert_has(&dev.error(&["schema", "compatibility", "a", "--set=some"]), "42203");
}

#[test]
fn the_registry_of_a_standby_is_read_only_until_the_failover() {
    let options = [ONE_OFFSETS_PARTITION, "--set=transaction.state.log.num.partitions=1", "--http=127.0.0.1:0"];
    let (source, standby) = (Dev::start(&options), Dev::start(&options));
    let register = |dev: &Dev, name: &str| {
        dev.call_registry(&format!("POST /subjects/{name}/versions"), &json!({"schema": format!("\"{name}\"")}))
    };
    let schema_of =
        |id: u64| standby.call_registry(&format!("GET /schemas/ids/{id}"), &Value::Null).1["schema"].clone();
    assert_eq!(register(&source, "string"), (200, json!({"id": 1})));

    // A read must not create the topic, or the mirror could not.
    assert_eq!(schema_of(1), Value::Null);
    standby.ok(&["mirror", "create", "main", "--source", source.bootstrap(), "--topic", "_schemas"]);
    wait_until("the first schema", || schema_of(1) == "\"string\"");
    assert_eq!(register(&source, "long"), (200, json!({"id": 2})));
    wait_until("the second schema", || schema_of(2) == "\"long\"");

    assert_eq!(register(&standby, "long"), (200, json!({"id": 2})), "producers may register a known schema");
    let (status, error) = register(&standby, "double");
    assert_eq!((status, &error["error_code"]), (422, &json!(42205)));
    assert_has(error["message"].as_str().unwrap(), "odradek mirror failover");

    let fail_over = || standby.run_with(&words("mirror failover main --yes"), b"").status.success();
    wait_until("the end of the first copy, before which a compacted topic needs --force", fail_over);
    assert_eq!(register(&standby, "double"), (200, json!({"id": 100_003})));
    assert_eq!(schema_of(2), "\"long\"");
}
