// SPDX-License-Identifier: Apache-2.0
//! The records of `_schemas`, and the bodies of requests. After any records, the subject, id and GUID of each listed
//! version are found, an id gives one schema, and no id is above the one that new ids continue from. After
//! well-formed records, a broker accepts exactly the ids that the registry has.

use arbitrary::{Result, Unstructured};
use odradek_records::{RecordPart, SchemaId};
use odradek_registry::{ConfigUpdate, Deleted, Mode, SchemaRequest, Store, VersionSelector};
use odradek_server::schema_validation::{SchemaIndex, SchemaRecord};

use crate::edits::edit_text;

/// Keys and values in the spellings of Confluent, Karapace, Redpanda and Odradek. `SUBJECT` and `NUMBER` are replaced.
const RECORDS: [(&str, &str); 9] = [
    (
        r#"{"keytype":"SCHEMA","subject":"SUBJECT","version":NUMBER,"magic":1}"#,
        r#"{"subject":"SUBJECT","version":NUMBER,"id":NUMBER,"schema":"\"int\"","deleted":false}"#,
    ),
    (
        r#"{"subject":"SUBJECT","version":NUMBER,"magic":1,"keytype":"SCHEMA"}"#,
        r#"{"subject":"SUBJECT","version":NUMBER,"id":1NUMBER,"md5":"AAAAAAAAAAAAAAAAAAAAAA==","schemaType":"JSON",
            "references":[{"name":"r","subject":"a-value","version":1}],"metadata":{"properties":{"k":"v"},"tags":{"f":["t"]}},
            "ruleSet":{"domainRules":[{"name":"n","kind":"CONDITION"}]},"rulesToRemove":[],
            "schemaTagsToAdd":[{"schemaEntity":{"entityPath":"f","entityType":"sr_field"},"tags":["t"]}],
            "schema":"{}","deleted":false}"#,
    ),
    (
        r#"{"keytype":"SCHEMA","subject":"SUBJECT","version":NUMBER,"magic":1,"seq":NUMBER,"node":0}"#,
        r#"{"subject":"SUBJECT","version":NUMBER,"id":2,"schema":"\"long\"","deleted":true}"#,
    ),
    (
        r#"{"keytype":"CONFIG","subject":"SUBJECT","magic":0}"#,
        r#"{"compatibilityLevel":"FULL","compatibility":"NONE","alias":"b","normalize":true}"#,
    ),
    (r#"{"keytype":"MODE","subject":null,"magic":0}"#, r#"{"mode":"IMPORT"}"#),
    (r#"{"keytype":"DELETE_SUBJECT","subject":"SUBJECT","magic":0}"#, r#"{"subject":"SUBJECT","version":NUMBER}"#),
    (r#"{"keytype":"CLEAR_SUBJECT","subject":"SUBJECT","magic":0}"#, r#"{"subject":"SUBJECT"}"#),
    (r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}"#, r#"{"context":".c"}"#),
    (r#"{"keytype":"NOOP","magic":0,"subject":":.c:"}"#, r#"{"maxId":NUMBER}"#),
];

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let (mut store, mut index, mut is_edited) = (Store::default(), SchemaIndex::default(), false);
    for offset in 0..input.int_in_range(1..=16)? {
        let (key, value) = input.choose(&RECORDS)?;
        let (subject, number) =
            (input.choose(&["a-value", "b", ":.c:a-value", ":.c:"])?, input.choose(&["1", "2", "3"])?);
        let [mut key, mut value] = [key, value].map(|text| text.replace("SUBJECT", subject).replace("NUMBER", number));
        let choice = input.int_in_range(0..=5)?;
        match choice {
            1 => key = edit_text(input, &key)?,
            2 => value = edit_text(input, &value)?,
            _ => {}
        }
        let body = value.as_bytes();
        drop((SchemaRequest::parse(body, false), ConfigUpdate::parse(body), Mode::parse(body)));
        drop(SchemaRequest::parse_edit(body, VersionSelector::Latest));
        let value = (choice != 3).then_some(body);
        drop(store.apply(offset, 0, key.as_bytes(), value));
        assert_eq!(store.next_offset(), offset + 1, "a record stops the replay");
        check_indexes(&store);
        if let Some(record) = SchemaRecord::parse(offset, Some(key.as_bytes()), value) {
            index.apply(record);
        }
        is_edited |= matches!(choice, 1 | 2);
        if !is_edited {
            compare_ids(&store, &index);
        }
    }
    Ok(())
}

fn compare_ids(store: &Store, index: &SchemaIndex) {
    let own = odradek_registry::Subject::parse("a-value").expect("a valid name");
    let (target, mut versions) = (store.resolve_alias(&own), store.schemas(":*:", Deleted::Include, false));
    versions.retain(|version| version.subject == own || version.subject.name() == target.name());
    for id in [1, 2, 3, 11, 12, 13] {
        let is_registered = versions.iter().any(|version| version.id == id);
        assert_eq!(index.contains("a", RecordPart::Value, SchemaId::Number(id)), is_registered, "id {id}");
    }
}

fn check_indexes(store: &Store) {
    for version in store.schemas(":*:", Deleted::Include, false) {
        let (subject, number) = (&version.subject, VersionSelector::Number(version.version));
        assert_eq!(store.version(subject, number, Deleted::Include).expect("a listed version").id, version.id);
        let with_id = store.by_id(version.id, subject).expect("a listed id");
        assert!(with_id.iter().all(|other| other.id == version.id && other.schema == with_id[0].schema), "{with_id:?}");
        assert!(store.by_guid(version.guid, subject).is_ok(), "{version:?}");
        assert!(version.id <= store.max_id(subject), "{version:?}");
        drop((
            store.resolve(subject, &version.schema),
            store.referenced_by(subject, number, Deleted::Include),
            version.to_json(),
        ));
        drop((store.config(&store.resolve_alias(subject), true), store.mode(subject, true)));
    }
}
