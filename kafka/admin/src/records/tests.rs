// SPDX-License-Identifier: Apache-2.0
//! Filters, masks and previews, with records in real batches.

use std::sync::Arc;

use odradek_client::ConsumedRecord;
use odradek_model::{TopicName, TopicPartition};
use odradek_records::{Batch, BatchBuilder, BatchOptions, RecordHeader};
use serde_json::json;

use super::*;

const ORDER: &str = r#"{"customer":{"id":9007199254740993,"name":"Zo\u00eb Ray"},"total":100.50,"note":null,
    "items":[{"sku":"a-1"},{"sku":"b-2"}],"tags":["new","gift"],"day":"2026-08-01","code":"007","a.b":true}"#;

/// Calls `read` with a record of the topic `orders`, which has the headers `trace.id` and `empty`.
fn with_record<T>(masks: &[&str], key: Option<&[u8]>, value: Option<&[u8]>, read: impl FnOnce(&Masked<'_>) -> T) -> T {
    let masks: Vec<Mask> = masks.iter().map(|mask| mask.parse().unwrap()).collect();
    with_mask(&TopicMask::new(&masks, &TopicName::new("orders").unwrap()), key, value, read)
}

fn with_mask<T>(mask: &TopicMask, key: Option<&[u8]>, value: Option<&[u8]>, read: impl FnOnce(&Masked<'_>) -> T) -> T {
    let headers = [RecordHeader { key: b"trace.id", value: Some(b"abc") }, RecordHeader { key: b"empty", value: None }];
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(7, key, value, &headers);
    let bytes = builder.build();
    let records = Batch::parse(&bytes).unwrap().records().unwrap();
    let stored = records.iter().next().unwrap().unwrap();
    read(&mask.apply(ConsumedRecord {
        offset: i64::MAX,
        leader_epoch: 0,
        timestamp: 7,
        key,
        value,
        headers: stored.headers,
        received: tokio::time::Instant::now(),
    }))
}

fn matches(filter: &str, masks: &[&str], value: Option<&[u8]>) -> bool {
    let filter: Filter = filter.parse().unwrap_or_else(|error| panic!("{error}"));
    with_record(masks, Some(b"alice"), value, |record| filter.evaluate(record) == Verdict::Match)
}

fn preview(masks: &[&str], key: Option<&[u8]>, value: Option<&[u8]>, bytes: usize) -> Record {
    let partition = TopicPartition { topic: TopicName::new("orders").unwrap(), partition: 1 };
    with_record(masks, key, value, |record| Record::new(&partition, record, bytes))
}

#[test]
fn each_operator_selects_records() {
    let pairs = [
        ("lic", "Alice"),
        ("abc", "trace"),
        ("-test", "-gift"),
        (r#""b Ray""#, r#"-"b Ray""#),
        ("key:ali", "key:bob"),
        ("key=alice", "key=ali"),
        ("key!=bob", "key!=alice"),
        ("key~^(alice|bob)$", "key~^lice"),
        (r#"key~"(?i)^A\w+""#, "key=null"),
        ("header.trace.id=abc", "header.trace=abc"),
        ("header.empty=null", r#"header.empty="""#),
        ("value.customer.id=9007199254740993", "value.customer.id=9007199254740992"),
        ("value.customer.id>9007199254740992", "value.customer.id>9007199254740993"),
        (r#"value.customer.name="Zoë Ray""#, "value.name:Ray"),
        ("value.total=100.5", r#"value.total="100.5""#),
        ("value.total>=100.5 value.total<101", "value.total>100 value.total<99"),
        ("value.code=007 value.code<8", "value.code=7"),
        ("value.day>2026-07-31", "value.day<=2026-07-31"),
        ("value.note=null", r#"value.note="null""#),
        ("value.missing!=1", "value.missing=null"),
        (r#"value.total:"""#, r#"value.missing:"""#),
        ("value.items.sku=b-2", "value.items.sku=b"),
        ("value.tags=gift", "value.tags!=gift"),
        (r#"value."a.b"=true"#, "value.a.b=true"),
        ("", "value.total.cents=100.50"),
    ];
    for (matching, other) in pairs {
        assert!(matches(matching, &[], Some(ORDER.as_bytes())), "{matching}");
        assert!(!matches(other, &[], Some(ORDER.as_bytes())), "{other}");
    }
    assert!(matches("value=null", &[], None) && !matches("value=null", &[], Some(b"")));
    assert!(matches(r#"value="""#, &[], Some(b"")) && !matches(r#"value="""#, &[], None));
    assert!(matches("value:x", &[], Some(b"\xff\0x")) && !matches("value.a=1", &[], Some(br#"{"a":1"#)));
}

#[test]
fn an_error_names_the_term_and_the_correction() {
    for (filter, expected) in [
        ("a customer.id=42", "customer.id=42: a field is key, value, key.PATH, value.PATH or header.NAME; to search"),
        ("value.total > 100", ">: write field, operator and value without spaces"),
        ("key= alice", "key=: a value is missing directly after ="),
        ("key==alice", "key==alice: an operator is one of"),
        ("value.items[0]=1", "value.items[0]=1: a path has no indexes"),
        ("header=1", "header=1: the header needs a name"),
        ("value..a=1", "value..a=1: a name is missing"),
        ("\"é b", "\"é: the closing quotation mark is missing"),
        ("\"a\"b", "\"a\"b: a space is missing"),
        ("a OR b", "OR: all terms must match"),
        ("- a", "-: a term is missing"),
        ("key~(", "key~(: invalid regular expression: unclosed group"),
        (r"key~(\w{99}){99}", r"key~(\w{99}){99}: the regular expression is too large"),
        (&"a ".repeat(17), "a filter has at most 16 terms"),
        (&"a".repeat(2001), "a filter has at most 2000 bytes"),
    ] {
        let error = filter.parse::<Filter>().unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn only_an_equal_key_is_exact() {
    let key = |filter: &str| filter.parse::<Filter>().unwrap().exact_key().map(<[u8]>::to_vec);
    assert_eq!(key(r#"x key="a \"b\"""#), Some(br#"a "b""#.to_vec()));
    for filter in ["key:a", "-key=a", "key!=a", "key=null", "key.id=a", "value=a", "key>=a"] {
        assert_eq!(key(filter), None, "{filter}");
    }
}

#[test]
fn a_mask_hides_each_place_that_may_have_the_field() {
    for (value, expected) in [
        (r#"{"a":{"card":"4111","n":1.0},"iban":[1,{"x":2}]}"#, r#"{"a":{"card":"***","n":1.0},"iban":"***"}"#),
        (
            r#"{"a":[{"card":1},{"c\u0061rd":2,"card":3}]}"#,
            r#"{"a":[{"card":"***"},{"c\u0061rd":"***","card":"***"}]}"#,
        ),
        (r#"{"a":"{\"card\":4111}"}"#, r#"{"a":"***"}"#),
        (r#""{\"iban\":4111}""#, r#""***""#),
        (r#"{"card":1,"a":null}"#, r#"{"card":1,"a":null}"#),
        (r#"{"b":1}{"iban":4111}"#, "***"),
        (r#"{"iban":"4111""#, "***"),
        ("\0\0\0\0\u{1}4111", "***"),
    ] {
        let masks = ["ord*:value.a.card", "other:key", "*:value.iban"];
        let record = preview(&masks, Some(b"k"), Some(value.as_bytes()), 1000);
        assert_eq!((record.key.as_deref(), record.value.as_deref()), (Some("k"), Some(expected)));
    }
    let record = preview(&["orders:key,value, header.trace.id"], Some(b"k"), None, 1000);
    assert_eq!((record.key.as_deref(), record.value), (Some("***"), None));
    assert_eq!(record.headers[0].value.as_deref(), Some("***"));
}

#[test]
fn a_filter_cannot_see_a_masked_field() {
    let masks = ["orders:value.customer,header.trace.id,key"];
    for filter in ["Ray", "value~9007", "value.customer.id>1", "abc", "header.trace.id:a", "key=alice"] {
        assert!(matches(filter, &[], Some(ORDER.as_bytes())), "{filter}");
        assert!(!matches(filter, &masks, Some(ORDER.as_bytes())), "{filter}");
    }
    assert!(matches("value.total>100", &masks, Some(ORDER.as_bytes())));
}

#[test]
fn a_mask_has_a_pattern_and_fields() {
    let applies = |pattern: &str| {
        format!("{pattern}:key").parse::<Mask>().unwrap().applies_to(&TopicName::new("eu.orders").unwrap())
    };
    assert!(["*", "eu.orders", "eu*", "*orders", "e*.*s", "eu.orders*"].into_iter().all(applies));
    assert!(!["eu", "orders*", "*eu", "eu.or*orders", "e*x*s"].into_iter().any(applies));
    for wrong in ["orders", ":key", "a,b:key", "a:", "a:card", "a:key,", "a:key value", "a:value.*", "a:value.x[0]"] {
        assert!(wrong.parse::<Mask>().is_err(), "{wrong}");
    }
}

#[test]
fn a_preview_is_bounded_and_says_what_it_lacks() {
    let large = "é".repeat(1 << 20);
    let record = preview(&[], Some(&[0xff; 30]), Some(large.as_bytes()), 25);
    let expected = json!({
        "topic": "orders", "partition": 1, "offset": i64::MAX, "timestamp": 7,
        "key": "/".repeat(33) + "w==", "keyBase64": true, "keySize": 30,
        "value": "é".repeat(12), "valueSize": 2 << 20,
        "headers": [{"key": "trace.id", "value": "a", "valueSize": 3}], "headerCount": 2,
    });
    assert_eq!(serde_json::to_value(record).unwrap(), expected);
    let record = preview(&[], None, Some(b""), usize::MAX);
    assert_eq!((record.key, record.value.as_deref(), record.header_count), (None, Some(""), None));
}

#[test]
fn the_fields_of_a_filter_become_columns_with_masked_cells() {
    let filter =
        "gift key:a value.total>1 value.total<900 value.items.sku=a-1 -value.x=1 header.trace.id~. value.day>1";
    let columns = filter.parse::<Filter>().unwrap().columns();
    assert_eq!(columns.names(), ["value.total", "value.items.sku", "value.x", "header.trace.id"]);
    let marks: Vec<_> = columns.marks().iter().map(|mark| (mark.field.as_deref(), &*mark.text)).collect();
    assert_eq!(marks, [(None, "gift"), (Some("key"), "a"), (Some("value.items.sku"), "a-1")]);
    let cells =
        |masks: &[&str], value: &str| json!(with_record(masks, None, Some(value.as_bytes()), |it| columns.cells(it)));
    assert_eq!(cells(&[], ORDER), json!(["100.50", "a-1, b-2", null, "abc"]));
    assert_eq!(cells(&["*:value.total,header.trace.id"], ORDER), json!(["***", "a-1, b-2", null, "***"]));
    assert_eq!(cells(&[], &json!({"total": "é".repeat(99)}).to_string())[0], "é".repeat(32) + "…");
}

#[test]
fn a_mask_ignores_the_case_of_a_header_name() {
    assert_eq!(preview(&["*:header.Trace.ID"], None, None, usize::MAX).headers[0].value.as_deref(), Some("***"));
}

#[test]
fn the_budget_of_a_record_is_for_all_regular_expressions_together() {
    let exceeds = |filter: &str, bytes: usize| {
        let filter: Filter = filter.parse().unwrap();
        with_record(&[], None, Some(&vec![b'a'; bytes]), |record| filter.exceeds_budget(record))
    };
    assert!(exceeds("value~[ab]*a[ab]{3000}[cd]", 90_000) && !exceeds("value~[ab]*a[ab]{3000}[cd]", 1000));
    assert!(exceeds("value~(a{50}){60}", 90_000) && !exceeds("key~(a{50}){60}", 90_000));
    assert!(exceeds("value~a{40} value~b{40}", 1 << 20) && !exceeds(r"value~\w+@\w+ word", 1 << 20));
}

/// Decodes no value.
#[derive(Debug)]
struct FailingDecoder {
    is_retriable: bool,
}

impl Decoder for FailingDecoder {
    fn load_schemas(&self, _: &ConsumedRecord<'_>) -> Option<Lookup> {
        None
    }

    fn decode(&self, _: &ConsumedRecord<'_>) -> DecodedRecord<'_> {
        let error = DecodeError { reason: String::new(), is_retriable: self.is_retriable };
        DecodedRecord { key: None, value: Some(Err(error)), memory: None }
    }

    fn may_decode_keys(&self) -> Lookup<bool> {
        Box::pin(async { false })
    }
}

#[test]
fn a_lookup_that_failed_or_was_not_made_is_no_mismatch() {
    let failing = |is_retriable| TopicMask::default().with_decoder(Some(Arc::new(FailingDecoder { is_retriable })));
    // The registry is down, does not know the id, is not configured, or is not wanted.
    let masks = [failing(true), failing(false), TopicMask::default().with_decoder(None), TopicMask::default()];
    for (text, expected) in [
        ("value.total>1", ["retry", "report", "report", "report"]),
        ("value.total!=1", ["retry", "report", "report", "report"]),
        ("PAID", ["retry", "report", "report", "no"]),
        ("-PAID", ["retry", "report", "report", "yes"]),
        ("value:Brno", ["retry", "yes", "yes", "yes"]),
        ("value.total>1 key=bob", ["no"; 4]),
        ("value=null", ["no"; 4]),
        ("alice abc header.empty=null", ["yes"; 4]),
    ] {
        let filter: Filter = text.parse().unwrap();
        let verdicts = masks.each_ref().map(|mask| {
            match with_mask(mask, Some(b"alice"), Some(b"\0\0\0\0\x01\x08Brno"), |record| filter.evaluate(record)) {
                Verdict::Match => "yes",
                Verdict::Mismatch => "no",
                Verdict::Retry(_) => "retry",
                Verdict::Undecodable(_) => "report",
            }
        });
        assert_eq!(verdicts, expected, "{text}");
    }
}
