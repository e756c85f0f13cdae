// SPDX-License-Identifier: Apache-2.0
//! The options that users of kcat and rpk expect.
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};

use odradek_harness::wait_until;
use serde_json::json;

use crate::http::{Console, NOTHING};
use crate::process::{Dev, error_line, run};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

#[test]
fn an_option_or_a_profile_chooses_the_cluster() {
    let dev = Dev::start(&[]);
    for option in ["-b", "--brokers", "--bootstrap-server"] {
        assert!(run(&[option, dev.bootstrap(), "topic", "list"]).status.success(), "{option}");
        assert!(run(&["topics", "ls", option, dev.bootstrap()]).status.success(), "{option}");
    }
    assert_has(&dev.error(&["-b", &Console::of(&dev).address, "topic", "list"]), "is an HTTP server");

    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("odradek/profiles");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("test.properties"), format!("bootstrap.servers={}", dev.bootstrap())).unwrap();
    let list = |profile: &str, removed: &str| {
        dev.command(&["--profile", profile, "topic", "list"])
            .env("XDG_CONFIG_HOME", home.path())
            .env_remove(removed)
            .output()
            .unwrap()
    };
    assert!(list("test", "ODRADEK_BOOTSTRAP_SERVER").status.success());
    assert_has(&String::from_utf8_lossy(&list("prod", "ODRADEK_BOOTSTRAP_SERVER").stderr), "one of: test");
    assert_has(&error_line(&list("test", "ODRADEK_PROFILE")), "cannot be combined");
}

#[test]
fn durations_and_sizes_are_accepted_as_they_are_printed() {
    let dev = Dev::start(&["--set=log.segment.bytes=64MiB"]);
    dev.ok(&[
        "topic",
        "create",
        "t",
        "--set=retention.ms=7 d",
        "--set=retention.bytes=1.5GiB",
        "--connect-timeout=1 min",
    ]);
    let settings = || dev.json(&["topic", "describe", "t"])["settings"].take();
    assert_eq!(settings(), json!({"retention.ms": "604800000", "retention.bytes": "1610612736"}));
    assert_has(&dev.ok(&["topic", "settings", "t"]), "67108864");
    assert_has(&dev.refusal(&["topic", "alter", "t", "--set=retention.ms=1h"]), "falls from 7 d to 1 h");
    for (wrong, reason) in [("retention.bytes=1G", "write GiB"), ("retention.ms=999999999999d", "too long")] {
        let output = dev.run_with(&["topic", "alter", "t", "--yes", "--set", wrong], b"");
        assert_eq!(output.status.code(), Some(2));
        assert_has(&String::from_utf8_lossy(&output.stderr), reason);
    }
    dev.ok(&["topic", "alter", "t", "--set=retention.ms=unlimited"]);
    assert_eq!(settings(), json!({"retention.ms": "-1", "retention.bytes": "1610612736"}));
    dev.ok(&["group", "alter", "g", "--set=consumer.session.timeout.ms=55s"]);
    assert_eq!(dev.json(&["group", "settings", "g"])[0]["value"], "55000");
}

#[test]
fn a_command_waits_for_its_cluster_until_the_connect_timeout() {
    let dev = Dev::start(&[]);
    dev.brokers(&["kill", "0"]);
    assert_eq!(dev.run_with(&["--connect-timeout", "300ms", "topic", "list"], b"").status.code(), Some(1));

    let mut command = dev.command(&["topic", "list", "--connect-timeout=1m"]).spawn().unwrap();
    let mut progress = BufReader::new(command.stderr.take().unwrap()).lines();
    assert_has(&progress.next().unwrap().unwrap(), "Waiting up to 60s for the cluster");
    dev.brokers(&["restart", "0"]);
    assert!(command.wait_with_output().unwrap().status.success(), "{:?}", progress.next());
}

#[test]
fn produce_reads_the_json_of_consume_and_a_format_shows_each_field() {
    let dev = Dev::start(&[]);
    let headers = json!([{"key": "h", "value": "1"}, {"key": "h", "value": null}]);
    let tombstone = json!({"key": "k", "value": null, "headers": headers, "timestamp": 1_700_000_000_000_i64});
    let lines = format!("{tombstone}\n{}", json!({"value": "//4=", "valueBase64": true}));
    dev.ok_with(&["produce", "a", "--create", "--input", "json"], lines.as_bytes());
    let format = r"%t %p %o %k %K %v %V %h %T %d 100%%\n";
    assert_eq!(
        dev.ok(&["consume", "a", "-n", "1", "--format", format]),
        "a 0 0 k 1  -1 h=1,h= 1700000000000 2023-11-14T22:13:20.000Z 100%\n"
    );
    assert_eq!(dev.run_with(&["consume", "a", "-e"], b"").stdout, b"\n\xff\xfe\n");

    let printed = |topic| dev.ok(&["consume", topic, "-e", "-o", "json"]);
    let produce = ["produce", "b", "--create", "--input", "json"];
    dev.ok_with(&produce, printed("a").as_bytes());
    for (line, reason) in [
        (r#"{"key":"k"}"#, "missing field `value`"),
        (r#"{"value":"a","valueSize":9}"#, "line 1 has only the preview"),
        (r#"{"value":"?","valueBase64":true}"#, "line 1 has invalid base64"),
    ] {
        assert_has(&error_line(&dev.run_with(&produce, line.as_bytes())), reason);
    }
    assert_eq!(printed("b"), printed("a").replace(r#""topic":"a""#, r#""topic":"b""#));
}

#[test]
fn until_ends_before_its_position_also_for_a_group() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION, "--set=group.initial.rebalance.delay.ms=0"]);
    dev.ok_with(&["produce", "t", "--create"], b"0\n1\n2\n3\n");
    assert_eq!(dev.ok(&["consume", "t", "--from", "1", "--until", "-1"]), "1\n2\n");
    assert_eq!(dev.ok(&["consume", "t", "--until", "1h"]), "");
    for (until, values) in [("2", "0\n1\n"), ("1", ""), ("99", "2\n3\n")] {
        assert_eq!(dev.ok(&["consume", "t", "-g", "g", "--until", until]), values);
    }
}

#[test]
fn a_command_of_another_tool_gets_a_hint() {
    for (line, hint) in [
        ("version", "unknown command version; use `odradek --version`"),
        ("cluster info", "unknown command info; use `odradek cluster describe`"),
        ("-b kafka topic consume orders", "use `odradek consume TOPIC`"),
        (
            "topics --bootstrap-server kafka --create --topic orders",
            "unknown option --create; use `odradek topic create TOPIC`",
        ),
        ("kafka-configs.sh --alter --entity-type users", "use `odradek quota alter`"),
        ("kafka-transactions.sh list", "use `odradek transaction`"),
        ("consume --topic=orders", "use `odradek consume TOPIC`"),
        ("registry schema list", "use `odradek schema`"),
    ] {
        let output = run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert_has(&error_line(&output), hint);
    }
    // A name that is also a word of a hint does not hide the real mistake.
    let other = run(&["topic", "describe", "consume", "--verbose"]);
    assert_has(&String::from_utf8_lossy(&other.stderr), "unexpected argument '--verbose'");
}

#[test]
fn a_misspelt_name_gets_a_suggestion() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "orders"]);
    dev.ok(&["group", "reset", "billing", "--offsets", "orders-0=0"]);
    for command in [&["topic", "describe"][..], &["produce"], &["consume"], &["group", "lag", "--topic"]] {
        assert_has(&dev.error(&[command, &["Order"]].concat()), "topic Order does not exist; did you mean orders?");
    }
    assert_has(&dev.error(&["group", "describe", "filling"]), "did you mean billing?");
    assert_has(&dev.error(&["consume", "payments"]), "topic create payments");
}

#[test]
fn a_topic_whose_name_ends_in_a_number_is_not_taken_for_a_partition() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "orders", "--partitions=3"]);
    dev.ok(&["produce", "orders", "--partition=2", "--value=kept"]);
    let trim = ["topic", "trim", "orders-2", "--before=end", "--yes"];
    assert_has(&dev.error(&trim), "that is the name of a partition, whose topic is orders");
    dev.ok(&["produce", "orders-2", "--create", "--value=deleted"]);
    dev.ok(&trim);
    assert_eq!([dev.ok(&["consume", "orders", "-e"]), dev.ok(&["consume", "orders-2", "-e"])], ["kept\n", ""]);
    for (option, topic, partition) in [
        ("--partition=orders-2", "orders", 2),
        ("--topic=orders-2", "orders-2", 0),
        ("--partition=orders-2-0", "orders-2", 0),
    ] {
        let plan = dev.json(&["group", "reset", "g", option, "--to=end", "--dry-run"]);
        assert_eq!(plan["partitions"], json!([{"topic": topic, "partition": partition, "before": null, "after": 1}]));
    }
}

#[test]
fn consume_starts_although_a_partition_has_no_leader() {
    let dev = Dev::start(&["--brokers", "3"]);
    dev.ok(&["topic", "create", "t", "--partitions", "2", "--replicas", "1"]);
    for partition in ["0", "1"] {
        dev.ok(&["produce", "t", "-p", partition, "--value", partition]);
    }
    let leader = dev.json(&["topic", "describe", "t"])["partitions"][0]["leader"].to_string();
    dev.brokers(&["kill", &leader]);
    wait_until("the broker is fenced", || {
        dev.run_with(&["health"], b"").stdout.starts_with(b"1 partition has no leader")
    });
    let mut consumer = dev.command(&["consume", "t", "-e"]).spawn().unwrap();
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "1");
    dev.brokers(&["restart", &leader]);
    assert_eq!(lines.collect::<Vec<_>>(), ["0"]);
    let output = consumer.wait_with_output().unwrap();
    assert_has(&error_line(&output), "partition t-0 has no leader");
    assert!(output.status.success());
}

#[test]
fn the_command_and_the_export_of_a_page_have_exactly_its_records() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--partitions", "3"]);
    for partition in ["0", "1", "2", "0"] {
        dev.ok_with(&["produce", "t", "-p", partition], "a\n".repeat(70).as_bytes());
    }
    let console = Console::of(&dev);
    for query in ["", "?from=beginning", "?from=7&partition=0", "?unread=0:0-60,1:0-60"] {
        let page = console.get(&format!("/topics/t{query}"), NOTHING).body;
        let behind =
            |start: &'static str| page.split(start).skip(1).map(|rest| rest.split(['"', ' ', '<']).next().unwrap());
        let shown: BTreeSet<_> = behind("data-record=\"").collect();
        let ranges = behind("odradek consume t --ranges ").next().expect(&page);
        let printed = dev.ok(&["consume", "t", "--ranges", ranges, "--format", r"%p:%o\n"]);
        assert_eq!((printed.lines().count(), printed.lines().collect::<BTreeSet<_>>()), (100, shown), "{query}");
    }
    let export = || console.get("/topics/t/export?unread=0:0-50", NOTHING).body;
    assert_eq!(export().lines().count(), 50);
    dev.ok(&["topic", "trim", "t", "--before", "40", "--yes"]);
    assert_has(&export(), "have deleted 40 offsets");
}

#[test]
fn a_trailing_slash_redirects_only_within_the_console() {
    let dev = Dev::start(&[]);
    let get = |path: &str| Console::of(&dev).get(path, NOTHING);
    assert_eq!(get("/topics/orders/?from=1").header("location"), Some("/topics/orders?from=1"));
    for path in ["/", "//example.com/", "/\\example.com/"] {
        assert_eq!(get(path).header("location"), None, "{path}");
    }
}

#[test]
fn dev_logs_a_failed_login_to_its_console() {
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret").unwrap();
    let dev = Dev::start(&[
        "--security-protocol=SASL_PLAINTEXT",
        "--user=alice",
        "--password-file",
        password.path().to_str().unwrap(),
    ]);
    Console::of(&dev).log_in("alice", "wrong", "/");
    let log = || std::fs::read_to_string(dev.process.log()).unwrap();
    wait_until("the log has the login", || log().contains("login with a password failed"));
}
