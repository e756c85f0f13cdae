// SPDX-License-Identifier: Apache-2.0
//! Schemas that exhaust the stack, the memory or the time of a naive registry. Each has less than 1 MiB, so that the
//! limit of the size does not refuse it.

/// One kind of hostile schema.
pub(super) struct Hostile {
    pub(super) name: &'static str,
    /// Its `schemaType`.
    pub(super) format: &'static str,
    /// Each number gives another text, so that no cache helps.
    pub(super) text: fn(usize) -> String,
    /// Whether the subject has an earlier version of the same kind.
    pub(super) is_compared: bool,
    /// Whether a correct registry may accept it.
    pub(super) may_pass: bool,
}

const fn invalid(name: &'static str, format: &'static str, text: fn(usize) -> String) -> Hostile {
    Hostile { name, format, text, is_compared: false, may_pass: false }
}

const fn costly(name: &'static str, format: &'static str, text: fn(usize) -> String) -> Hostile {
    Hostile { may_pass: true, ..invalid(name, format, text) }
}

const fn compared(name: &'static str, format: &'static str, text: fn(usize) -> String) -> Hostile {
    Hostile { is_compared: true, ..costly(name, format, text) }
}

pub(super) const CATALOGUE: [Hostile; 16] = [
    invalid("Avro: nested arrays", "AVRO", |n| nest(r#"{"type":"array","items":"#, "\"int\"", "}", 30_000 + n)),
    costly("Avro: many tiny values", "AVRO", |n| format!(r#"{{"type":"int","x":[{}{n}]}}"#, "[0],".repeat(200_000))),
    costly("Avro: a long namespace for many names", "AVRO", avro_long_namespace),
    compared("Avro: wide unions", "AVRO", avro_wide_union),
    compared("Avro: types that double", "AVRO", avro_doubling),
    invalid("JSON: nested not", "JSON", |n| nest(r#"{"not":"#, "{}", "}", 80_000 + n)),
    costly("JSON: a chain of $ref", "JSON", |n| json_chain(n, 15_000, str::to_owned)),
    costly("JSON: many empty schemas", "JSON", |n| format!(r#"{{"anyOf":[{}{{}}]}}"#, "{},".repeat(250_000 + n))),
    compared("JSON: oneOf that doubles", "JSON", |n| {
        json_chain(n, 24, |next| format!(r#"{{"oneOf":[{next},{{"type":"array","items":{next}}}]}}"#))
    }),
    compared("JSON: wide oneOf", "JSON", |n| {
        format!(r#"{{"oneOf":[{}]}}"#, join(2_000, ",", |i| format!(r#"{{"const":"{n}-{i}"}}"#)))
    }),
    compared("JSON: patterns that backtrack or grow", "JSON", json_patterns),
    invalid("Protobuf: nested messages", "PROTOBUF", |n| nest("message M{", "", "}", 80_000 + n)),
    costly("Protobuf: fields in many reserved ranges", "PROTOBUF", |n| {
        let fields = join(15_000, "", |i| format!("reserved 1 to 18000;optional int32 f{i}={};", i + 1));
        format!("message M{n}{{{fields}}}")
    }),
    costly("Protobuf: a long package for many names", "PROTOBUF", |n| {
        format!("package {}{n};{}", "p".repeat(300_000), join(25_000, "", |i| format!("message M{i}{{}}")))
    }),
    invalid("XSD: nested sequences", "XSD", |n| {
        xsd(&format!("<complexType name='T'>{}</complexType>", nest("<sequence>", "", "</sequence>", 40_000 + n)))
    }),
    invalid("XSD: entities that double", "XSD", |n| {
        let entities = join(40, "", |i| format!("<!ENTITY e{} '&e{i};&e{i};'>", i + 1));
        format!("<!DOCTYPE schema [<!ENTITY e0 'a{n}'>{entities}]>{}", xsd("<element name='&e40;'/>"))
    }),
];

fn nest(open: &str, innermost: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), innermost, &close.repeat(depth)].concat()
}

fn join(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

fn xsd(content: &str) -> String {
    format!("<schema xmlns='http://www.w3.org/2001/XMLSchema'>{content}</schema>")
}

/// The full names have 2.4 GB.
fn avro_long_namespace(number: usize) -> String {
    let types = join(8_000, ",", |i| format!(r#"{{"type":"fixed","name":"F{i}","size":1}}"#));
    let namespace = "n".repeat(300_000);
    format!(r#"{{"type":"record","name":"{namespace}.R{number}","fields":[{{"name":"f","type":[{types}]}}]}}"#)
}

/// No branch matches one of another version, so there are 9 million pairs.
fn avro_wide_union(number: usize) -> String {
    format!("[{}]", join(3_000, ",", |i| format!(r#"{{"type":"record","name":"R{number}_{i}","fields":[]}}"#)))
}

/// A small text in which 2^40 paths lead to the one difference between two versions.
fn avro_doubling(number: usize) -> String {
    let records = join(40, ",", |i| {
        let fields = format!(r#"{{"name":"a","type":"T{i}"}},{{"name":"b","type":"T{i}"}}"#);
        format!(r#"{{"name":"f{i}","type":{{"type":"record","name":"T{}","fields":[{fields}]}}}}"#, i + 1)
    });
    let first = format!(r#"{{"name":"f","type":{{"type":"fixed","name":"T0","size":{}}}}}"#, number + 1);
    format!(r#"{{"type":"record","name":"R","fields":[{first},{records}]}}"#)
}

/// Definitions, each of which `link` makes from a reference to the next one. Versions differ in the last one.
fn json_chain(number: usize, length: usize, link: fn(&str) -> String) -> String {
    let reference = |i: usize| format!(r##"{{"$ref":"#/definitions/d{i}"}}"##);
    let links = join(length, ",", |i| format!(r#""d{i}":{}"#, link(&reference(i + 1))));
    format!(r#"{{"allOf":[{}],"definitions":{{{links},"d{length}":{{"const":{number}}}}}}}"#, reference(0))
}

/// A comparison matches each added and each removed property with each pattern.
fn json_patterns(number: usize) -> String {
    let properties = join(20, ",", |i| format!(r#""{}-{number}-{i}":{{"type":"string"}}"#, "a".repeat(100)));
    let patterns = join(20, ",", |i| format!(r#""^(a+)+b{i}$":{{}},"((a?){{30}}){{30}}c{i}":{{}}"#));
    format!(
        r#"{{"type":"object","properties":{{{properties}}},"patternProperties":{{{patterns}}},"additionalProperties":false}}"#
    )
}
