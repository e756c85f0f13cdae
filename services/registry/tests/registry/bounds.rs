// SPDX-License-Identifier: Apache-2.0
//! Requests that are too large, and a registry that is full.

use odradek_model::Account;
use odradek_registry::{Deleted, Direction, Error, ErrorCode, Formats, MAX_SCHEMA_BYTES, Mode, Resolved, Subject};
use serde_json::{Value, json};

use crate::instance::{Instance, Letters, code, referring, request, subject};

/// Takes 38 KB for each item: small objects take the most memory for their text.
fn nested_metadata(items: usize) -> Value {
    json!({"unknown": vec![(0..50).fold(Value::Null, |inner, _| json!({"": inner})); items]})
}

#[test]
fn large_requests_are_refused() {
    let mut instance = Instance::default();
    for body in [
        json!("a".repeat(MAX_SCHEMA_BYTES + 1)),
        json!({"schema": "a", "unknown": vec![json!({"a": 0}); 6_000]}),
        json!({"schema": "a", "metadata": {"properties": {"a": "a".repeat(70_000)}}}),
        json!({"schema": "a", "references": vec![json!({"name": "n", "subject": "s", "version": 1}); 1_001]}),
        json!({"schema": "a", "metadata": nested_metadata(30)}),
        // Each character takes six bytes in the record.
        json!("\u{1}".repeat(700_000)),
    ] {
        assert_eq!(instance.register("s", body), Err(42209));
    }
    assert_eq!(instance.register("s", "\",".repeat(MAX_SCHEMA_BYTES / 2)), Ok((1, 1)));
}

#[test]
fn names_that_the_log_would_read_differently_are_refused() {
    for (context, name) in [("", ":.::.other:s"), ("a:b", "s"), ("", "a\n"), ("", &"s".repeat(2_000))] {
        assert_eq!(code(Subject::parse_in(context, name)), Err(42208), "{name}");
    }
    assert_eq!(Subject::parse_in("c", "s"), Subject::parse(":.c:s"));
    for name in ["", ":.c:", "__GLOBAL", ":.__GLOBAL:s"] {
        assert_eq!(Instance::default().register(name, "a"), Err(42208));
    }
}

#[test]
fn a_chain_of_references_ends_at_100_and_shared_targets_count_once() {
    let mut instance = Instance::default();
    instance.register("0", "a").unwrap();
    for link in 1..=100 {
        let earlier = [link - 1, link.max(2) - 2].map(|name: i32| name.to_string());
        let references = earlier.map(|name| json!({"name": name, "subject": name, "version": 1}));
        instance.register(&link.to_string(), json!({"schema": "a", "references": references})).unwrap();
    }
    assert_eq!(instance.register("s", referring("a", "100", 1)), Err(42201));
}

#[test]
fn a_full_registry_accepts_deletes() {
    let mut instance = Instance::default();
    let metadata = nested_metadata(25);
    let mut results = (0..200)
        .map(|name| name.to_string())
        .map(|name| instance.register(&name, json!({"schema": name, "metadata": metadata})));
    assert_eq!(results.find(Result::is_err), Some(Err(42205)));
    assert_eq!(instance.set_mode("new", Mode::ReadOnly, false), Err(42205));
    assert_eq!(instance.configure("new", &json!({})), Err(42205));
    instance.delete("0", false).unwrap();
    instance.delete("0", true).unwrap();
    instance.register("new", "a").unwrap();
}

#[test]
fn the_versions_and_settings_of_one_topic_get_half_of_the_registry() {
    let (mut instance, metadata) = (Instance::default(), nested_metadata(25));
    let mut results = (0..50).map(|context| {
        instance.configure(&format!(":.{context}:a/b-key"), &json!({"defaultMetadata": metadata}))?;
        instance.register(&format!(":.{context}:a_b-value"), json!({"schema": "a", "metadata": metadata}))
    });
    assert_eq!(results.find(Result::is_err), Some(Err(42205)));
    assert_eq!(instance.set_mode("a_b", Mode::ReadOnly, false), Err(42205));
    instance.register("other", "a").unwrap();
    instance.configure(":.0:a/b-key", &json!({"defaultMetadata": {}})).unwrap();
    instance.register("a_b", "a").unwrap();
}

#[test]
fn three_large_topics_leave_room_for_others() {
    let (mut instance, metadata) = (Instance::default(), nested_metadata(25));
    for topic in ["a", "b", "c"] {
        let mut results = (0..100)
            .map(|context| instance.configure(&format!(":.{context}:{topic}"), &json!({"defaultMetadata": metadata})));
        assert_eq!(results.find(Result::is_err), Some(Err(42205)));
    }
    instance.register("other", "a").unwrap();
}

#[test]
fn an_account_with_many_topics_gets_half_of_what_the_others_leave_even_after_a_replay() {
    let (mut instance, metadata) = (Instance::default(), nested_metadata(25));
    let register = |instance: &mut Instance, user: &str, number: usize| {
        instance.account = Account::user(user);
        let name = format!("{user}{number}");
        instance.register(&name, json!({"schema": name, "metadata": metadata}))
    };
    let [first, second] =
        ["a", "b"].map(|user| (0..200).take_while(|number| register(&mut instance, user, *number).is_ok()).count());
    assert!(second.abs_diff(first / 2) <= 1, "{first} {second}");
    // A soft delete needs no allowance, and releases nothing.
    instance.delete_version("a0", "1", false).unwrap();
    instance.delete_version("b0", "1", false).unwrap();
    let mut instance = instance.compacted();
    assert_eq!(register(&mut instance, "b", second), Err(42205));
    assert_eq!(instance.configure("b", &json!({"defaultMetadata": metadata})), Err(42205));
    instance.delete_version("b0", "1", true).unwrap();
    register(&mut instance, "b", 0).unwrap();
    register(&mut instance, "c", 0).unwrap();
}

#[test]
fn an_account_gets_half_of_the_contexts_that_the_others_leave() {
    let mut instance = Instance::default();
    for (user, allowance) in [("a", 50), ("b", 25)] {
        instance.account = Account::user(user);
        assert!(!instance.store.needs_reserved_context(&subject(":.new:s"), &instance.account));
        let created = (0..100).take_while(|number| instance.register(&format!(":.{user}{number}:s"), "a").is_ok());
        assert_eq!(created.count(), allowance);
        assert!(instance.store.needs_reserved_context(&subject(":.new:s"), &instance.account));
    }
}

/// [`Letters`] with a budget in bytes.
struct Limited(usize);

impl Formats for Limited {
    fn count_work(&mut self, bytes: usize) -> Result<(), Error> {
        self.0 = self.0.checked_sub(bytes).ok_or_else(|| Error::new(ErrorCode::TooLarge, "over the budget"))?;
        Ok(())
    }

    fn canonical_text(&mut self, new: &Resolved, normalize: bool) -> Result<String, Error> {
        Letters.canonical_text(new, normalize)
    }

    fn is_same(&mut self, new: &Resolved, stored: &Resolved, normalize: bool) -> Result<bool, Error> {
        Letters.is_same(new, stored, normalize)
    }

    fn incompatibilities(&mut self, new: &Resolved, old: &Resolved, to: Direction) -> Result<Vec<String>, Error> {
        Letters.incompatibilities(new, old, to)
    }
}

#[test]
fn a_small_lookup_pays_for_the_metadata_that_it_compares() {
    for (name, items, expected) in [("small", 0, 40403), ("large", 25, 42209)] {
        let mut instance = Instance::default();
        for text in ["a", "ab", "abc"] {
            instance.register(name, json!({"schema": text, "metadata": nested_metadata(items)})).unwrap();
        }
        let found =
            instance.store.look_up(&subject(name), &request("z").unwrap(), Deleted::Exclude, &mut Limited(2 << 20));
        assert_eq!(code(found).unwrap_err(), expected);
    }
}

#[test]
fn accepted_metadata_is_replayed_unchanged() {
    for number in 1..100 {
        let mut instance = Instance::default();
        let body = json!({"schema": "a", "metadata": {"unknown": 1e200 / f64::from(number)}});
        assert_eq!(instance.register("s", body.clone()), instance.register("s", body));
    }
}

#[test]
fn only_an_import_gives_a_guid_a_second_schema_which_does_not_hide_the_first_one() {
    let mut instance = Instance::default();
    instance.register("first", json!({"schema": "a", "metadata": {"properties": {"ab": "c"}}})).unwrap();
    instance.delete_version("first", "1", false).unwrap();
    let mut later = json!({"schema": "a", "metadata": {"properties": {"a": "bc"}}});
    for name in ["later", ":.other:later"] {
        assert_eq!(instance.register(name, later.clone()), Err(42205));
    }
    instance.set_mode("later", Mode::Import, false).unwrap();
    later["id"] = 2.into();
    instance.register("later", later).unwrap();
    let guid = instance.store.by_id(1, &Subject::default()).unwrap()[0].guid;
    assert_eq!(
        instance.store.by_guid(guid, &subject("")).unwrap().iter().map(|version| version.id).collect::<Vec<_>>(),
        [1, 2]
    );
}
