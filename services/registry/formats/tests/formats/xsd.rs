// SPDX-License-Identifier: Apache-2.0
//! XSD: spellings, references, the table of changes, and bounds.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_registry_formats::{Budget, Dependency, Direction, Error, Format, Schema};

use crate::changes::changes;

fn file(content: &str) -> String {
    let namespaces = r#"xmlns="http://www.w3.org/2001/XMLSchema" xmlns:t="urn:t" targetNamespace="urn:t""#;
    format!(r#"<schema {namespaces} elementFormDefault="qualified">{content}</schema>"#)
}

fn parse(text: &str, other: &str) -> Result<Schema, Error> {
    Schema::parse(Format::Xsd, text, &[Dependency { name: "other.xsd", text: other }], &mut Budget::default())
}

fn compare(old: &Schema, new: &Schema, direction: Direction) -> Result<Vec<String>, Error> {
    new.compare(old, direction, &mut Budget::new(100_000))
}

#[test]
fn changes_have_the_verdicts_of_the_table() {
    let changes = changes(include_str!("xsd_changes.txt"));
    assert!(changes.len() >= 45);
    for change in changes {
        let [old, new] = change.texts.each_ref().map(|text| parse(&file(text), "").expect(text));
        for (direction, verdict) in [Direction::Backward, Direction::Forward].into_iter().zip(change.verdicts) {
            let messages = compare(&old, &new, direction).unwrap();
            assert!(verdict == "-" || messages.is_empty() == (verdict == "ok"), "{change:?}: {messages:?}");
        }
    }
}

#[test]
fn only_comments_prefixes_and_spaces_do_not_make_another_schema() {
    let identity = |text: &str| parse(text, "").unwrap().identity(&mut Budget::default()).unwrap();
    let text = r#"<?xml version="1.0"?> <x:schema xmlns:x="http://www.w3.org/2001/XMLSchema" targetNamespace="urn:t"
        elementFormDefault="qualified"> <!-- a comment --> <x:element type='x:int' name="r"> </x:element> </x:schema>"#;
    assert_eq!(parse(text, "").unwrap().canonical_text(), text);
    assert_eq!(identity(text), identity(&file(r#"<element name="r" type="int"/>"#)));
    assert_ne!(identity(text), identity(&file(r#"<element name="r" type="long"/>"#)));
    let documented = |text| identity(&file(&format!("<annotation><documentation>{text}</documentation></annotation>")));
    assert_ne!(documented("a"), documented("b"));
}

#[test]
fn a_change_in_a_reference_is_reported_with_its_path() {
    for (statement, namespace, target) in
        [("include", "t", ""), ("import namespace='urn:o'", "o", "targetNamespace='urn:o'")]
    {
        let text = file(&format!(
            "<{statement} schemaLocation='other.xsd'/><element name='r' type='n:T' xmlns:n='urn:{namespace}'/>"
        ));
        let [old, new] = [9, 8].map(|max| {
            let other = format!(
                "<simpleType name='T'><restriction base='token'><maxLength value='{max}'/></restriction></simpleType>"
            );
            parse(&text, &file(&other).replace(r#"targetNamespace="urn:t""#, target)).unwrap()
        });
        let expected = "{errorType:\"UNDECIDED_CHANGE\", description:\"Compatibility cannot be decided: the new schema has \
                        another value of 'value' at path '/simpleType[T]/restriction/maxLength'\"}";
        assert_eq!(compare(&old, &new, Direction::Backward).unwrap(), [expected]);
        assert_eq!(compare(&old, &new, Direction::Forward), Ok(vec![]));
    }
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (text, reason) in [
        ("<schema/>".to_owned(), "the root element"),
        (format!("<!DOCTYPE schema [<!ENTITY e SYSTEM 'file:///etc/passwd'>]>{}", file("&e;")), "DTD"),
        (file("<element name='r' type='t:T'/>"), "type '{urn:t}T' is not defined"),
        (file("<element name='r' type='text'/>"), "is not defined"),
        (file("<element name='r' type='u:T'/>"), "not declared"),
        (file("<group name='g'><all><element ref='t:a'/></all></group>"), "element '{urn:t}a' is not defined"),
        (file("<group name='g'><all><element name='a' minOccurs='2'/></all></group>"), "invalid minOccurs"),
        (file("<complexType name='T'/><simpleType name='T'/>"), "defined twice"),
        (file("<include schemaLocation='http://example.com/a.xsd'/>"), "not among the references"),
        (file("<import namespace='urn:o' schemaLocation='other.xsd'/>"), "target namespace"),
        (file("<redefine schemaLocation='other.xsd'/>"), "not supported"),
    ] {
        let error = parse(&text, &file("")).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn hostile_schemas_end_at_a_bound() {
    let nested = |depth, outer: &str| {
        file(&format!("<{outer} name='T'>{}{}</{outer}>", "<choice>".repeat(depth), "</choice>".repeat(depth)))
    };
    for outer in ["complexType", "annotation"] {
        assert_eq!(parse(&nested(20_000, outer), "").unwrap_err(), Error::TooDeep);
        let deep = parse(&nested(98, outer), "").unwrap();
        assert_eq!(compare(&deep, &deep, Direction::Backward), Ok(vec![]));
        assert!(deep.identity(&mut Budget::default()).is_ok());
    }
    let attributes: Vec<_> = (0..20_000).map(|number| format!("xmlns:a{number}='>'")).collect();
    for end in ["/>", ""] {
        assert_eq!(parse(&format!("<a {}{end}", attributes.join(" ")), "").unwrap_err(), Error::TooComplex);
    }
    let cycle =
        "<complexType name='T'><group ref='t:g'/></complexType><group name='g'><all><group ref='t:g'/></all></group>";
    let cycle = parse(&file(cycle), "").unwrap();
    assert_eq!(compare(&cycle, &cycle, Direction::Backward), Err(Error::TooComplex));
    let includes_itself = file("<include schemaLocation='other.xsd'/>");
    assert!(parse(&includes_itself, &includes_itself).is_ok());
}
