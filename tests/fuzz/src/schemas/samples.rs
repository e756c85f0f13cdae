// SPDX-License-Identifier: Apache-2.0
//! Valid schemas of each format with a value, for the fuzzer to edit.

use odradek_registry_formats::Format;

pub(crate) struct Sample {
    pub(crate) format: Format,
    pub(crate) text: &'static str,
    /// The text of the reference `other`.
    pub(crate) other: &'static str,
    pub(crate) value: &'static str,
}

pub(crate) const SAMPLES: [Sample; 9] = [
    Sample {
        format: Format::Avro,
        text: r#"{"type":"record","name":"R","namespace":"n","aliases":["Q"],"doc":"d","fields":[
            {"name":"a","type":["null","R","string","double"],"default":null,"order":"ignore"},
            {"name":"b","type":{"type":"array","items":"long"},"default":[1],"aliases":["z"]},
            {"name":"c","type":{"type":"map","values":["boolean","float","other"]}},
            {"name":"d","type":{"type":"enum","name":"E","symbols":["X","Y"],"default":"X"}},
            {"name":"e","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2},"default":"a"},
            {"name":"f","type":{"type":"int","logicalType":"date"},"default":1}]}"#,
        other: r#"{"type":"fixed","name":"other","namespace":"n","size":2}"#,
        value: r#"{"a":{"a":"text","c":{},"d":"X"},"b":[1,-300],"c":{"k":true,"l":1.5},"d":"Y"}"#,
    },
    Sample {
        format: Format::Json,
        text: r##"{"type":"object","required":["a"],"additionalProperties":false,"maxProperties":9,"properties":{
            "a":{"oneOf":[{"type":"null"},{"$ref":"#"},{"$ref":"other"}]},"b":{"$ref":"#/definitions/b"},
            "c":{"type":["string","integer"],"pattern":"^x[a-z]{1,3}$","minLength":1,"default":"xa"}},
            "patternProperties":{"^p":{"not":{"enum":[1,"x"]}}},"dependencies":{"b":["a"]},"definitions":{
            "b":{"type":"array","items":[{"const":1}],"additionalItems":true,"uniqueItems":true,"minItems":1}}}"##,
        other: r#"{"type":"number","minimum":0,"exclusiveMaximum":1e3,"multipleOf":0.5}"#,
        value: r#"{"a":{"a":2.5},"b":[1,null,"\u00e9"],"c":"xyz","p":2}"#,
    },
    Sample {
        format: Format::Json,
        text: r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","unevaluatedProperties":false,
            "allOf":[{"$ref":"#/$defs/d"},{"anyOf":[{"$ref":"#e"},true]}],"if":{"required":["a"]},
            "then":{"dependentRequired":{"a":["b"]}},"else":{"propertyNames":{"maxLength":3}},
            "$defs":{"e":{"$anchor":"e","type":"object"},"d":{"properties":{"b":{"$ref":"other"},
            "a":{"prefixItems":[{"type":"integer"}],"items":{"maximum":5},"contains":{"const":2}}}}}}"##,
        other: r#"{"type":"boolean"}"#,
        value: r#"{"a":[1,2],"b":true}"#,
    },
    Sample {
        format: Format::Protobuf,
        text: include_str!("../../../../services/registry/formats/tests/formats/all_features.proto"),
        other: "message Unused {}",
        value: r#"{"id":"-5","key":"AAE=","weight":"NaN","level":"HIGH","codes":[1,2],"line":[{"price":{"units":3}}],
            "owners_by_id":{"1":{"next":{"weights":[0.5]}}},"cash":true,"[shop.v1.Order.remarks]":["r"]}"#,
    },
    Sample {
        format: Format::Protobuf,
        text: r#"syntax = "proto3"; package google.protobuf; import "other"; import "google/protobuf/struct.proto";
            message M { repeated Any a = 1; optional Timestamp t = 2; oneof o { Value v = 3; M m = 4; uint64 u = 5; }
            map<string, Duration> d = 6; repeated FEntry f = 7; E e = 8 [deprecated = true]; reserved 9 to max;
            message FEntry { option map_entry = true; bool key = 1; FieldMask value = 2; } enum E { X = 0; } }"#,
        other: r#"syntax = "proto3"; package google.protobuf; message Any { string type_url = 1; bytes value = 2; }
            message Timestamp { int64 seconds = 1; int32 nanos = 2; } message FieldMask { repeated string paths = 1; }
            message Duration { int64 seconds = 1; int32 nanos = 2; }"#,
        value: r#"{"a":[{"@type":"x/google.protobuf.M","u":1}],"t":"2030-01-02T03:04:05.6Z","v":{"k":[null,1,"s"]},
            "d":{"k":"-1.5s"},"f":{"true":"aB,c"},"e":7}"#,
    },
    Sample {
        format: Format::Xsd,
        text: r###"<schema xmlns="http://www.w3.org/2001/XMLSchema" xmlns:t="t" targetNamespace="t">
            <include schemaLocation="other"/><annotation><documentation>a &amp; b</documentation></annotation>
            <element name="r" type="t:T"><key name="k"><selector xpath="t:r/a"/><field xpath="@x"/></key></element>
            <complexType name="T"><complexContent><extension base="t:B"><sequence><group ref="t:G"/>
            <element name="a" type="t:S" minOccurs="0" maxOccurs="unbounded"/></sequence></extension></complexContent>
            </complexType><complexType name="B"><attribute name="x" use="optional" default="1"/><anyAttribute/>
            </complexType><group name="G"><choice><element ref="t:r" maxOccurs="2"/>
            <any namespace="##other" processContents="lax"/></choice></group></schema>"###,
        other: r#"<schema xmlns="http://www.w3.org/2001/XMLSchema"><simpleType name="S"><restriction base="decimal">
            <minInclusive value="-1.5"/><enumeration value="1"/><enumeration value="2"/></restriction></simpleType>
            </schema>"#,
        value: r#""<r xmlns='t'/>""#,
    },
    Sample {
        format: Format::Protobuf,
        text: include_str!("../../../../services/registry/formats/tests/formats/edition.proto"),
        other: "message Unused {}",
        value: r#"{"id":1,"total":2,"discount":0,"first":{},"last":{},"lines":{"1":{}},"codes":[1,2]}"#,
    },
    Sample {
        format: Format::Protobuf,
        text: r#"syntax = "proto3"; message M { option (confluent.message_meta).tags = "A"; reserved 3, "c";
            oneof o { NotImported a = 1 [(confluent.field_meta) = { tags: "B" doc: "\1\0" tags: ["C"] }]; }
            bytes b = 2 [(rule) = { in: "\xff" in { k: 1 k: 2 } }]; }"#,
        other: r#"edition = "2023"; message NotImported { int32 n = 1; }"#,
        value: r#"{"a":{"n":1},"b":"AAE="}"#,
    },
    Sample {
        format: Format::Json,
        text: r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","confluent:tags":["A"],"properties":{
            "a":{"$id":"a","$ref":"other","$defs":{"t":{"$dynamicAnchor":"t","pattern":"^(?!0+$)(x|\\d(?=y|1))+"}}},
            "b":{"oneOf":[{"type":"null"},{"type":["object"],"properties":{"c":{"confluent:tags":["B"],
            "pattern":"(?<=a(?<!ba)[^x]*)c"}}}]},"s":{"$ref":"http://json-schema.org/draft-07/schema"}}}"#,
        other: r##"{"items":{"$dynamicRef":"#t"},"$defs":{"t":{"$dynamicAnchor":"t"}}}"##,
        value: r#"{"a":["01","x"],"b":{"c":"a\u00e9c"},"s":{"not":{"type":"null"}}}"#,
    },
];
