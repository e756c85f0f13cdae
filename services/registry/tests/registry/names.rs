// SPDX-License-Identifier: Apache-2.0
//! Contexts and aliases, with the same ids and names in several contexts.

use odradek_registry::{Command, Deleted, VersionSelector};
use serde_json::json;

use crate::instance::{Instance, Letters, code, referring, request, subject};

/// Each bit of `layout` registers one subject, whose versions all have texts of their own.
#[test]
fn an_id_that_a_serialiser_finds_gives_a_deserialiser_the_same_schema() {
    let subjects = [("other", "o"), ("s", "a"), (":.west:s", "w wx wxy"), (":.east:s", "e ef"), (":.east:t", "t")];
    for (layout, alias) in (0..32_u32).flat_map(|layout| ["", "t", ":.east:t"].map(|alias| (layout, alias))) {
        let mut instance = Instance::default();
        for (_, (name, texts)) in subjects.into_iter().enumerate().filter(|(bit, _)| layout & (1_u32 << *bit) != 0) {
            for text in texts.split(' ') {
                instance.register(name, text).unwrap();
            }
        }
        instance.configure("s", &json!({"alias": alias})).unwrap();
        let (store, named) = (&instance.store, subject("s"));
        let target = store.resolve_alias(&named);
        let versions = ["1", "2", "3", "latest"]
            .map(|text| store.find_version(&target, VersionSelector::parse(text).unwrap(), Deleted::Exclude).cloned());
        let lookups = ["a", "w", "wx", "wxy", "e", "ef", "t"]
            .map(|text| store.look_up(&target, &request(text).unwrap(), Deleted::Exclude, &mut Letters));
        for found in versions.into_iter().chain(lookups).flatten() {
            assert_eq!(store.by_id(found.id, &named).unwrap()[0], &found, "{layout} {alias}");
        }
    }
}

#[test]
fn a_subject_without_a_context_is_searched_in_all_contexts() {
    let mut instance = Instance::default();
    for (context, name) in [("", "other"), (":.east:", "s")] {
        instance.register(&format!("{context}base"), name).unwrap();
        instance.register(&format!("{context}{name}"), referring("x", "base", 1)).unwrap();
    }
    let (store, sent) = (&instance.store, request(referring("x", "base", 1)).unwrap());
    let found = store.look_up(&subject("s"), &sent, Deleted::Exclude, &mut Letters).unwrap();
    assert_eq!(found.subject, subject(":.east:s"));
    assert_eq!(store.by_guid(found.guid, &subject("s")).unwrap()[0], &found);
    let latest = |name| code(store.find_version(&subject(name), VersionSelector::Latest, Deleted::Exclude));
    assert_eq!(["s", ":.west:s"].map(latest), [Ok(&found), Err(40401)]);
}

#[test]
fn an_alias_does_not_change_the_meaning_of_a_reference() {
    let mut instance = Instance::default();
    instance.register("base", "a").unwrap();
    instance.register(":.east:base", "b").unwrap();
    instance.register("s", referring("x", "base", 1)).unwrap();
    for name in ["", "base"] {
        instance.configure(name, &json!({"alias": ":.east:base"})).unwrap();
    }
    let read = [VersionSelector::Number(1), VersionSelector::Latest]
        .map(|selector| instance.store.resolve_alias_for_version(&subject("base"), selector));
    assert_eq!(read, ["base", ":.east:base"].map(subject));
    assert_eq!(instance.text(1, ""), Ok("a"), "a context is no alias");
    assert_eq!(instance.register("t", referring("x", "base", 1)), Err(42201));
    assert_eq!(instance.register(":.east:t", referring("x", ":.:base", 1)), Err(42201));
    assert_eq!(instance.configure(":.east:t", &json!({"alias": ":.:s"})), Err(42205));
}

#[test]
fn a_deleted_context_keeps_its_highest_id_and_gets_a_new_record() {
    let mut instance = Instance::default();
    let delete = Command::DeleteContext { context: subject(":.c:") };
    instance.register(":.c:s", "a").unwrap();
    for permanent in [false, true] {
        assert_eq!(instance.change(delete.clone()), Err(42211));
        instance.delete(":.c:s", permanent).unwrap();
    }
    instance.change(delete).unwrap();
    let has_record = |instance: &Instance| {
        instance.compacted().log.iter().any(|record| record.key.starts_with(br#"{"keytype":"CONTEXT""#))
    };
    for mut instance in [instance.compacted(), instance] {
        assert!(!has_record(&instance));
        assert_eq!(instance.register(":.c:s", "b"), Ok((2, 1)));
        assert!(has_record(&instance));
    }
}

#[test]
fn an_id_stays_with_the_context_that_had_it_first() {
    let mut instance = Instance::default();
    instance.register(":.west:s", "w").unwrap();
    instance.register(":.east:s", "e").unwrap();
    for (name, text) in [(":.west:s", "w"), (":.east:s", "e"), (":.west:s", "w")] {
        instance.delete_version(name, "latest", false).unwrap();
        assert_eq!(instance.text(1, "s"), Ok("w"));
        instance.register(name, text).unwrap();
        assert_eq!(instance.text(1, "s"), Ok("w"));
    }
}

#[test]
fn a_renamed_subject_keeps_its_ids_even_if_another_context_has_the_new_name() {
    let mut instance = Instance::default();
    for (name, text) in [("old", "a"), ("new", "b"), (":.east:new", "e")] {
        instance.register(name, text).unwrap();
    }
    instance.configure("old", &json!({"alias": "new"})).unwrap();
    assert_eq!([1, 2].map(|id| instance.text(id, "old")), [Ok("a"), Ok("b")]);
}

#[test]
fn no_other_subject_answers_for_a_soft_deleted_reference() {
    let mut instance = Instance::default();
    for (name, text) in [("base", "a"), (":.east:other", "o"), (":.east:base", "b")] {
        instance.register(name, text).unwrap();
    }
    instance.register("s", referring("x", "base", 1)).unwrap();
    instance.delete("s", false).unwrap();
    instance.delete("base", false).unwrap();
    for alias in ["", ":.east:base"] {
        instance.configure("base", &json!({"alias": alias})).unwrap();
        let first = VersionSelector::Number(1);
        let resolved = instance.store.resolve_alias_for_version(&subject("base"), first);
        assert_eq!(code(instance.store.find_version(&resolved, first, Deleted::Exclude)), Err(40401));
    }
}
