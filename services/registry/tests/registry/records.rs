// SPDX-License-Identifier: Apache-2.0
//! The logs of other registries are read, and ours has Confluent's keys.

use odradek_model::Account;
use odradek_registry::{Command, Deleted, Guid, Level, Mode, Record, RecordError};
use serde_json::{Value, json};

use crate::instance::{Instance, subject};

/// The same history in the default context, as each server writes it.
const LOGS: [&str; 5] = [
    include_str!("logs/confluent-5.5.txt"),
    include_str!("logs/confluent-7.9.txt"),
    include_str!("logs/confluent-8.2.txt"),
    include_str!("logs/karapace.txt"),
    include_str!("logs/redpanda.txt"),
];

fn replay(log: &str, first_offset: i64) -> Instance {
    let mut instance = Instance::default();
    instance.store.advance_to(first_offset);
    let lines = log.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_once(' ').unwrap());
    instance.append(lines.map(|(key, value)| Record {
        key: key.into(),
        value: (value != "null").then(|| value.into()),
        account: Account::COMMON,
    }));
    instance
}

#[test]
fn logs_of_other_registries_are_read_also_from_a_copy_with_other_offsets() {
    for (log, first_offset) in LOGS.into_iter().flat_map(|log| [(log, 0), (log, 100)]) {
        let mut instance = replay(log, first_offset);
        let versions = instance.store.schemas("", Deleted::Include, false);
        let found: Vec<_> =
            versions.iter().map(|found| (found.subject.name(), found.version, found.id, found.deleted)).collect();
        assert_eq!(
            found,
            [
                ("id", 1, 3, false),
                ("old", 1, 1, true),
                ("orders", 1, 1, true),
                ("orders", 2, 2, false),
                ("user", 1, 4, false)
            ],
            "{log}"
        );
        assert_eq!(
            instance.latest("orders"),
            json!({"subject": "orders", "version": 2, "id": 2, "schema": "\"long\""})
        );
        assert_eq!(instance.latest("user")["schemaType"], "JSON");
        assert_eq!(instance.text(1, ":.eu:").ok(), log.contains(".eu").then_some("\"float\""));
        let levels = ["", "orders"].map(|name| instance.store.config(&subject(name), false).unwrap().level());
        assert_eq!(levels, [Level::Full, Level::None]);
        assert_eq!(instance.delete("id", false), Err(42206));
        assert_eq!(instance.register("copy", instance.latest("orders")["schema"].clone()), Ok((2, 1)));
        assert_eq!(instance.register("orders", "new"), Ok((6, 3)));
    }
}

#[test]
fn deleted_records_of_other_registries_do_not_return_after_compaction() {
    for log in LOGS {
        let mut instance = replay(log, 0);
        instance.delete_version("orders", "2", false).unwrap();
        instance.delete("orders", true).unwrap();
        instance.change(Command::DeleteConfig { subject: subject("") }).unwrap();
        let instance = instance.compacted();
        assert_eq!(instance.subjects("", Deleted::Include), "id old user", "{log}");
        assert_eq!(instance.store.config(&subject("orders"), true).unwrap().level(), Level::Backward);
        assert_eq!(instance.store.max_id(&subject("")), 5);
    }
}

#[test]
fn written_keys_are_those_of_confluent_byte_for_byte() {
    let mut instance = Instance::default();
    instance.register("s", "\"int\"").unwrap();
    for name in ["", "ä\"/"] {
        instance.configure(name, &json!({"compatibility": "full"})).unwrap();
        instance.set_mode(name, Mode::ReadWrite, false).unwrap();
    }
    instance.delete("s", false).unwrap();
    instance.delete("s", true).unwrap();
    instance.register(":.c:s", "\"int\"").unwrap();
    let value = |name| json!({"subject": name, "version": 1, "id": 1, "md5": "71JOobkecxc9k4reNsHbMg==", "schema": "\"int\"", "deleted": false});
    let expected = [
        (r#"{"keytype":"NOOP","magic":0}"#, Value::Null),
        (r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#, value("s")),
        (r#"{"keytype":"CONFIG","magic":0}"#, json!({"compatibilityLevel": "FULL"})),
        (r#"{"keytype":"MODE","magic":0}"#, json!({"mode": "READWRITE"})),
        (
            r#"{"keytype":"CONFIG","subject":"ä\"/","magic":0}"#,
            json!({"subject": "ä\"/", "compatibilityLevel": "FULL"}),
        ),
        (r#"{"keytype":"MODE","subject":"ä\"/","magic":0}"#, json!({"subject": "ä\"/", "mode": "READWRITE"})),
        (r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#, json!({"subject": "s", "version": 1})),
        (r#"{"keytype":"NOOP","magic":0,"subject":":.:"}"#, json!({"maxId": 1})),
        (r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#, Value::Null),
        (
            r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}"#,
            json!({"tenant": "default", "context": ".c"}),
        ),
        (r#"{"keytype":"SCHEMA","subject":":.c:s","version":1,"magic":1}"#, value(":.c:s")),
    ];
    let written = instance.log.iter().map(|Record { key, value, .. }| {
        (
            str::from_utf8(key).unwrap(),
            value.as_ref().map_or(Value::Null, |value| serde_json::from_slice(value).unwrap()),
        )
    });
    assert_eq!(written.collect::<Vec<_>>(), expected);
}

#[test]
fn the_guid_covers_references_metadata_and_rules_as_in_java() {
    let mut instance = Instance::default();
    instance.register("base", "b").unwrap();
    let body = json!({
        "schema": "\"int\"",
        "references": [{"name": "n", "subject": "base", "version": 1}],
        "metadata": {"tags": {"f": ["B", "A"]}, "properties": {"owner": "ann"}, "sensitive": ["x"]},
        "ruleSet": {"domainRules": [{"name": "r", "type": "CEL", "params": {"k": "v"}, "expr": "true", "disabled": true}]},
    });
    instance.register("s", body).unwrap();
    // Printed by `Schema.updateHash` of Confluent's client 7.5.3.
    let guid = Guid::parse("27ffd81d-cffe-6911-0d25-66daefa1c58e").unwrap();
    assert_eq!(instance.store.by_guid(guid, &subject("")).unwrap()[0].id, 2);
}

#[test]
fn replay_goes_on_after_malformed_records_and_keeps_both_schemas_of_an_id() {
    let mut instance = Instance::default();
    instance.register("a", "first").unwrap();
    let mut apply = |key: &str, value: &str| {
        instance.store.apply(instance.store.next_offset(), 0, key.as_bytes(), Some(value.as_bytes()))
    };
    let key = r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#;
    for (key, value) in [("", "{}"), ("{}", "{}"), (key, "[]"), (key, r#"{"id":2}"#), (key, &"[".repeat(50_000))] {
        assert!(matches!(apply(key, value), Err(RecordError::Malformed(_))));
    }
    assert_eq!(
        apply(key, r#"{"id":1,"schema":"second"}"#),
        Err(RecordError::IdConflict { subject: subject("b"), id: 1 })
    );
    assert_eq!([instance.text(1, ""), instance.text(1, "b")], [Ok("first"), Ok("second")]);
    assert_eq!(instance.register("c", "second"), Ok((2, 1)));
}

#[test]
fn a_restored_log_skips_the_ids_that_it_may_have_lost() {
    let mut original = Instance::default();
    assert_eq!(original.register("kept", "a"), Ok((1, 1)));
    let (mut restored, mut restored_again) = (original.compacted(), original.compacted());
    assert_eq!(original.register("lost", "b"), Ok((2, 1)));
    assert_eq!(original.register(":.new:lost", "b"), Ok((1, 1)));

    restored.next_producer_id = 1 << 40;
    assert_eq!(restored.register("c", "c"), Ok((100_002, 1)));
    assert_eq!(restored.register(":.new:c", "c"), Ok((100_001, 1)));
    restored.set_mode("lost", Mode::Import, true).unwrap();
    assert_eq!(restored.register("lost", json!({"schema": "b", "id": 2, "version": 1})), Ok((2, 1)));

    // A permanent delete rewrites the record of the jump, which must not cause another one.
    restored.delete("c", false).unwrap();
    restored.delete("c", true).unwrap();
    let mut restarted = restored.compacted();
    restarted.next_producer_id = (1 << 40) + 1_000;
    assert_eq!(restarted.register("d", "d"), Ok((100_003, 1)));
    restarted.next_producer_id = 2 << 40;
    assert_eq!(restarted.register("e", "e"), Ok((200_004, 1)));

    restored_again.next_producer_id = 3 << 40;
    assert_eq!(restored_again.register("f", "f"), Ok((300_002, 1)));
}

#[test]
fn a_mirrored_log_skips_ids_even_if_both_clusters_count_the_same_jumps() {
    let in_cluster = |instance: &Instance, cluster_id| {
        let mut copy = instance.compacted();
        copy.leader.set_cluster_id(cluster_id);
        copy.next_producer_id = 1 << 40;
        copy
    };
    let mut source = in_cluster(&Instance::default(), "source");
    assert_eq!(source.register("a", "a"), Ok((100_001, 1)));
    assert_eq!(in_cluster(&source, "source").register("lost", "b"), Ok((100_002, 1)));

    let mut standby = in_cluster(&source, "standby");
    assert_eq!(standby.register("c", "c"), Ok((200_002, 1)));
    assert_eq!(in_cluster(&standby, "standby").register("d", "d"), Ok((200_003, 1)));
}
