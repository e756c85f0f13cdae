// SPDX-License-Identifier: Apache-2.0
//! Ids, versions, deletes, levels, modes, contexts, references and metadata, with their error codes.

use odradek_registry::{Deleted, Mode, Prepared, Reply, VersionSelector};
use serde_json::json;

use crate::instance::{Instance, Letters, code, referring, request, subject};

#[test]
fn a_schema_has_one_id_in_each_context() {
    let mut instance = Instance::default();
    assert_eq!(instance.register("s", "a"), Ok((1, 1)));
    assert_eq!(instance.register("s", "ab"), Ok((2, 2)));
    assert_eq!(instance.register("s", " a "), Ok((1, 1)));
    assert_eq!(instance.register("s", "ba"), Ok((2, 2)));
    assert_eq!(instance.register("t", " ab"), Ok((2, 1)));
    assert_eq!(instance.register(":.c:u", "ab"), Ok((1, 1)));
    assert_eq!(instance.register("same-md5", json!({"schema": "a", "schemaType": "JSON"})), Err(42205));
    assert_eq!(instance.register("second", json!({"schema": "j", "schemaType": "JSON"})), Ok((3, 1)));
    instance.configure("n", &json!({"normalize": true})).unwrap();
    assert_eq!(instance.register("n", "ba"), Ok((2, 1)));

    let texts = ["", "other", "u", ":.c:", ":.d:u"].map(|hint| instance.text(1, hint));
    assert_eq!(texts, [Ok("a"), Ok("a"), Ok("ab"), Ok("ab"), Err(40403)]);
    assert_eq!(
        ["s", ":*:u", ":.c:", "u"].map(|prefix| instance.subjects(prefix, Deleted::Exclude)),
        ["s second", ":.c:u", ":.c:u", ""]
    );
    assert_eq!(
        instance.store.schemas("s", Deleted::Exclude, true).iter().map(|found| found.id).collect::<Vec<_>>(),
        [2, 3]
    );
    assert_eq!(instance.store.schema_counts()["AVRO"], 3);
}

#[test]
fn a_delete_is_soft_first_and_frees_no_id() {
    let mut instance = Instance::default();
    instance.register("s", "a").unwrap();
    instance.register("s", "ab").unwrap();
    assert_eq!(instance.delete("t", false), Err(40401));
    assert_eq!(instance.delete("s", true), Err(40405));
    assert_eq!(
        ["0", "3", "2"].map(|version| instance.delete_version("s", version, true)),
        [42202, 40402, 40407].map(Err)
    );
    assert_eq!(instance.delete_version("s", "latest", false), Ok(json!(2)));
    assert_eq!(instance.delete_version("s", "2", false), Err(40406));
    assert_eq!(instance.text(2, ""), Ok("ab"));
    let look_up = |deleted| {
        code(instance.store.look_up(&subject("s"), &request("ab")?, deleted, &mut Letters)).map(|found| found.id)
    };
    assert_eq!([Deleted::Exclude, Deleted::Include].map(look_up), [Err(40403), Ok(2)]);
    assert_eq!(instance.subjects("", Deleted::Only), "");
    assert_eq!(instance.register("s", "ab"), Ok((2, 3)));

    instance.configure("s", &json!({"normalize": true})).unwrap();
    assert_eq!(instance.delete("s", false), Ok(json!([1, 3])));
    assert_eq!(instance.delete("s", false), Err(40404));
    assert_eq!(instance.subjects("", Deleted::Only), "s");
    assert_eq!(instance.delete("s", true), Ok(json!([1, 3])));
    assert_eq!((instance.text(2, ""), instance.store.stored_bytes()), (Err(40403), 0));
    assert_eq!(instance.compacted().register("s", "x"), Ok((3, 1)));
}

#[test]
fn each_level_compares_its_versions_and_directions() {
    let mut instance = Instance::default();
    instance.configure("", &json!({"compatibility": "NONE"})).unwrap();
    instance.register("s", "ab").unwrap();
    instance.register("s", "bcd").unwrap();
    for (level, accepted) in [
        ("NONE", "x b bc bcd bcde abcd"),
        ("BACKWARD", "bcd bcde abcd"),
        ("BACKWARD_TRANSITIVE", "abcd"),
        ("FORWARD", "b bc bcd"),
        ("FORWARD_TRANSITIVE", "b"),
        ("FULL", "bcd"),
        ("FULL_TRANSITIVE", ""),
    ] {
        instance.configure("s", &json!({"compatibility": level})).unwrap();
        let mut texts = vec!["x", "b", "bc", "bcd", "bcde", "abcd"];
        texts.retain(|text| {
            instance
                .store
                .check_compatibility(&subject("s"), None, &request(*text).unwrap(), &mut Letters)
                .unwrap()
                .is_empty()
        });
        assert_eq!(texts.join(" "), accepted, "{level}");
    }
    assert_eq!(instance.register("s", "x"), Err(409));
    let check = |name, selector| {
        code(instance.store.check_compatibility(&subject(name), Some(selector), &request("a")?, &mut Letters))
    };
    assert_eq!(
        check("s", VersionSelector::Number(1)).unwrap()[..3],
        ["lacks b", "{oldSchemaVersion: 1}", "{oldSchema: 'ab'}"]
    );
    assert_eq!(check("s", VersionSelector::Number(3)), Err(40402));
    assert_eq!(check("new", VersionSelector::Latest), Ok(Vec::new()));
}

#[test]
fn settings_are_inherited_and_changed_one_by_one() {
    let mut instance = Instance::default();
    assert_eq!(instance.configure("", &json!({"compatibility": "SIDEWAYS"})), Err(42203));
    assert_eq!(code(Mode::parse(b"{}")), Err(42204));
    assert_eq!(
        instance.configure(":.__GLOBAL:", &json!({"compatibility": "FULL", "new": 1})),
        Ok(json!({"compatibility": "FULL"}))
    );
    assert_eq!(code(instance.store.config(&subject(":.c:s"), false)), Err(40408));
    assert_eq!(code(instance.store.mode(&subject(":.c:s"), false)), Err(40409));
    instance.configure(":.c:s", &json!({"alias": "t"})).unwrap();
    instance.configure(":.c:s", &json!({"normalize": true})).unwrap();
    let config = instance.store.config(&subject(":.c:s"), false).unwrap();
    assert_eq!(config.to_json(), json!({"alias": "t", "normalize": true, "compatibilityLevel": "FULL"}));
    assert_eq!(instance.store.resolve_alias(&subject(":.c:s")), subject(":.c:t"));
}

#[test]
fn a_read_only_registry_still_answers_producers() {
    let mut instance = Instance::default();
    instance.register("s", "a").unwrap();
    instance.set_mode("", Mode::ReadOnly, false).unwrap();
    assert_eq!([instance.register("s", "a"), instance.register("s", "ab")], [Ok((1, 1)), Err(42205)]);
    let refused =
        [instance.delete("s", false), instance.delete_version("s", "1", false), instance.configure("s", &json!({}))];
    assert_eq!(refused, [42205; 3].map(Err));
    instance.set_mode("s", Mode::ReadWrite, false).unwrap();
    assert_eq!(instance.register("s", "ab"), Ok((2, 2)));
    instance.set_mode("", Mode::ReadOnlyOverride, false).unwrap();
    assert_eq!(instance.register("s", "abc"), Err(42205));
}

#[test]
fn an_import_keeps_ids_versions_and_texts_and_overwrites_nothing() {
    let mut instance = Instance::default();
    let body = |text, id: i32, version: i32| json!({"schema": text, "id": id, "version": version});
    instance.register("s", "a").unwrap();
    assert_eq!(instance.register("s", body(" x", 50, 7)), Err(42205));
    assert_eq!(instance.set_mode("", Mode::Import, false), Err(42205));
    instance.set_mode("s", Mode::Import, true).unwrap();
    assert_eq!(instance.register("s", "ab"), Err(42205));
    for _ in 0..2 {
        assert_eq!(instance.register("s", body(" x", 50, 7)), Ok((50, 7)));
    }
    assert_eq!(instance.text(50, ""), Ok(" x"));
    assert_eq!(instance.register("s", body("y", 50, 8)), Err(42205));
    assert_eq!(instance.register("s", body("y", 9, 7)), Err(42205));
    assert_eq!(instance.register("t", "z"), Ok((51, 1)));
    instance.register("s", body("y", i32::MAX, i32::MAX)).unwrap();
    assert_eq!(instance.register("u", "w"), Err(42205));
    assert_eq!(instance.register("s", body("w", 9, 0)), Err(42205));
}

#[test]
fn references_are_part_of_a_schema_and_protect_their_targets() {
    let mut instance = Instance::default();
    assert_eq!(instance.register("s", referring("x", "base", 1)), Err(42201));
    instance.register("base", "a").unwrap();
    assert_eq!(instance.register(":.c:s", referring("x", "base", 1)), Err(42201));
    assert_eq!(instance.register("s", referring("x", "base", -1)), Ok((2, 1)));
    instance.register("base", "ab").unwrap();
    assert_eq!(instance.register("s", referring("x", "base", -1)), Ok((4, 2)));
    assert_eq!(instance.register("s", "ax"), Ok((2, 1)), "with the reference written out");
    assert_eq!(
        instance.store.referenced_by(&subject("base"), VersionSelector::Latest, Deleted::Exclude).unwrap()[0].id,
        4
    );
    assert_eq!(instance.delete_version("base", "1", false), Err(42206));
    instance.delete("s", false).unwrap();
    instance.delete("base", false).unwrap();
    assert_eq!(instance.register("t", referring("x", "base", 1)), Err(42201));
    assert_eq!(instance.delete("base", true), Err(42206));
    instance.delete("s", true).unwrap();
    instance.delete("base", true).unwrap();
}

#[test]
fn metadata_and_rules_are_inherited_and_merged() {
    let mut instance = Instance::default();
    let rules = |expression| json!({"domainRules": [{"name": "r", "type": "CEL", "expr": expression}]});
    let config = json!({"compatibilityGroup": "major", "defaultMetadata": {"properties": {"major": 1, "team": "x"}}, "overrideRuleSet": rules("strict")});
    instance.configure("s", &config).unwrap();
    for _ in 0..2 {
        assert_eq!(instance.register("s", json!({"schema": "a", "ruleSet": rules("lax")})), Ok((1, 1)));
    }
    let rule = json!({"name": "r", "type": "CEL", "expr": "strict", "kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": false});
    assert_eq!(instance.latest("s")["ruleSet"], json!({"domainRules": [rule]}));
    assert_eq!(instance.register("s", "b"), Err(409));
    assert_eq!(instance.register("s", json!({"schema": "b", "metadata": {"properties": {"major": "2"}}})), Ok((2, 2)));
    assert_eq!(instance.register("s", json!({"schema": "bc", "version": 4})), Err(42201));
    assert_eq!(instance.register("s", json!({"schema": "bc", "version": 3})), Ok((3, 3)));
    assert_eq!(instance.register("s", "bc"), Ok((3, 3)));
    assert_eq!(
        instance.latest("s")["metadata"],
        json!({"properties": {"major": "2", "team": "x", "confluent:version": "3"}})
    );
    let first = instance.store.latest_with_metadata(&subject("s"), &[("major".into(), "1".into())], Deleted::Exclude);
    assert_eq!(first.unwrap().version, 1);
    assert_eq!(instance.register("s", json!({"metadata": {"properties": {"major": "3"}}})), Ok((4, 4)));
    assert_eq!(instance.text(4, ""), Ok("bc"));
    assert_eq!(instance.register("s", json!({"schema": "a", "ruleSet": {"domainRules": [{}]}})), Err(42210));
}

#[test]
fn only_changes_that_the_checks_have_read_make_a_registration_stale() {
    for change in ["version", "reference", "config", "mode", "other subject"] {
        let mut instance = Instance::default();
        instance.register("base", "a").unwrap();
        let prepared =
            instance.store.prepare(&subject("s"), &request(referring("x", "base", 1)).unwrap(), &mut Letters);
        let Ok(Prepared::Write(command)) = prepared else { panic!("{prepared:?}") };
        assert!(match change {
            "version" => instance.register("s", "y").is_ok(),
            "reference" => instance.delete("base", false).is_ok(),
            "config" => instance.configure("", &json!({"compatibility": "FULL"})).is_ok(),
            "mode" => instance.set_mode("", Mode::ReadOnly, false).is_ok(),
            _ => instance.register("base", "ab").is_ok(),
        });
        assert_eq!(instance.run(command).unwrap() == Reply::Stale, change != "other subject", "{change}");
    }
}

#[test]
fn a_version_with_exactly_the_metadata_of_the_request_is_found_first() {
    let mut instance = Instance::default();
    let numbered = |version: i32| json!({"schema": "a", "version": version});
    let look_up = |instance: &Instance| {
        instance.store.look_up(&subject("s"), &request("a").unwrap(), Deleted::Exclude, &mut Letters).unwrap().version
    };
    instance.register("s", "a").unwrap();
    let results = [-1, 2, -1, 2].map(|version| instance.register("s", numbered(version)));
    assert_eq!(results, [Ok((1, 1)), Ok((2, 2)), Ok((2, 2)), Err(42201)]);
    assert_eq!(look_up(&instance), 1);
    instance.delete_version("s", "1", false).unwrap();
    assert_eq!(look_up(&instance), 2);
    let owned = json!({"schema": "a", "metadata": {"properties": {"owner": "ann"}}});
    let results = [owned.clone(), numbered(-1), owned].map(|body| instance.register("s", body));
    assert_eq!(results, [Ok((3, 3)), Ok((4, 4)), Ok((3, 3))]);
}

#[test]
fn rules_that_no_client_can_run_are_only_imported() {
    let rule = json!({"name": "r", "type": "CEL"});
    for rules in [
        json!({"migrationRules": [rule]}),
        json!({"domainRules": [rule], "encodingRules": [rule]}),
        json!({"domainRules": [{"name": "r"}]}),
        json!({"domainRules": [{"name": "two words", "type": "CEL"}]}),
        json!({"domainRules": [{"name": "r", "type": "CEL", "mode": "READ", "onFailure": "ERROR,NONE"}]}),
    ] {
        let mut instance = Instance::default();
        assert_eq!(instance.register("s", json!({"schema": "a", "ruleSet": rules})), Err(42210), "{rules}");
        assert_eq!(instance.configure("s", &json!({"defaultRuleSet": rules})), Err(42210), "{rules}");
        instance.set_mode("s", Mode::Import, false).unwrap();
        instance.register("s", json!({"schema": "a", "ruleSet": rules, "id": 1})).unwrap();
    }
}
