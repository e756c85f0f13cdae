// SPDX-License-Identifier: Apache-2.0
//! Schema ids in keys, values and headers, also of records that are too large to be decompressed as a whole.

use odradek_model::TopicSettings;
use odradek_records::{
    BatchBuilder, BatchOptions, Compression, ProduceError, ProduceRules, RecordHeader, RecordPart, SchemaId,
    SchemaRules, validate_with_schemas,
};

type Field = Option<&'static [u8]>;
type Headers = &'static [(&'static str, Field)];

const OF_KEY: Field = Some(b"\0\0\0\0\x01");
const OF_VALUE: Field = Some(b"\0\0\0\0\x02data");
const GUID: Field = Some(&[1; 17]);
const PLAIN: Field = Some(b"plain text");
const HEADER: &str = "__value_schema_id";

/// Key, value, headers, and whether the record is valid.
const RECORDS: [(Field, Field, Headers, bool); 13] = [
    (OF_KEY, OF_VALUE, &[], true),
    (None, None, &[(HEADER, PLAIN)], true),
    (OF_VALUE, None, &[], false),
    (None, OF_KEY, &[], false),
    (PLAIN, PLAIN, &[], false),
    (None, Some(b""), &[], false),
    (None, Some(b"\0\0\0\0"), &[], false),
    (PLAIN, PLAIN, &[("__key_schema_id", OF_KEY), (HEADER, GUID)], true),
    (None, PLAIN, &[("__value_schema_id2", GUID)], false),
    (None, OF_VALUE, &[(HEADER, OF_KEY)], false),
    (None, OF_VALUE, &[(HEADER, OF_KEY), (HEADER, None)], true),
    (None, PLAIN, &[(HEADER, GUID), (HEADER, PLAIN)], false),
    (None, GUID, &[], true),
];

#[test]
fn each_record_without_a_registered_id_is_named_once() {
    let is_registered = |part, id| match part {
        RecordPart::Key => id == SchemaId::Number(1),
        RecordPart::Value => [SchemaId::Number(2), SchemaId::Guid([1; 16])].contains(&id),
    };
    let schemas = SchemaRules { parts: &RecordPart::ALL, is_registered: &is_registered };
    let rules = ProduceRules { max_message_bytes: u32::MAX, ..ProduceRules::new(&TopicSettings::default(), 12) };
    let expected: Vec<_> = (0..).zip(RECORDS).filter(|(_, record)| !record.3).map(|(index, _)| index).collect();
    for compression in Compression::ALL {
        for padding in [vec![], vec![0; 140_000]] {
            let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
            for (key, value, headers, _) in RECORDS {
                let mut all = vec![RecordHeader { key: b"padding", value: Some(&padding) }];
                all.extend(headers.iter().map(|&(key, value)| RecordHeader { key: key.as_bytes(), value }));
                builder.append(0, key, value, &all);
            }
            let refusal = validate_with_schemas(&builder.build(), &rules, Some(&schemas), 0, &mut 0).err();
            let Some(ProduceError::InvalidRecords { errors, .. }) = refusal else { panic!("{refusal:?}") };
            let found: Vec<_> = errors.iter().map(|error| error.batch_index).collect();
            assert_eq!(found, expected, "{compression:?}, {} bytes", padding.len());
        }
    }
}
