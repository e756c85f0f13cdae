// SPDX-License-Identifier: Apache-2.0
//! The parsers, printers and comparisons of the four formats. What the registry would store parses again, as the same
//! schema. A schema is compatible with itself, and forward is the reverse of backward. Each listed tag can be removed.

pub(crate) mod samples;

use arbitrary::{Result, Unstructured};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_registry_formats::{Budget, Dependency, Direction, Entity, EntityTags, Error, Format, Schema};

use self::samples::{SAMPLES, Sample};
use crate::edits::{edit, edit_text};

/// Several times what the largest sample needs, and spent within milliseconds.
pub(crate) fn budget() -> Budget {
    Budget::new(100_000)
}

/// The result of a call that may end at a bound, but must not find its input invalid.
#[track_caller]
pub(crate) fn within_bounds<T>(result: Result<T, Error>, context: &dyn std::fmt::Debug) -> Result<T> {
    if let Err(Error::Invalid(reason)) = &result {
        panic!("{reason}: {context:?}");
    }
    result.map_err(|_| arbitrary::Error::IncorrectFormat)
}

pub(crate) fn parse(format: Format, text: &str, other: &str) -> Result<Schema, Error> {
    Schema::parse(format, text, &[Dependency { name: "other", text: other }], &mut budget())
}

/// A valid variant of the sample, and the text of its reference.
pub(crate) fn edited_schema(input: &mut Unstructured<'_>, sample: &Sample) -> Result<(Schema, String)> {
    let (mut text, mut other) = (sample.text.to_owned(), sample.other.to_owned());
    match input.int_in_range(0..=4)? {
        0 => {}
        1 => other = edit_text(input, &other)?,
        2 if sample.format == Format::Protobuf => {
            let schema = parse(sample.format, &text, &other).expect("the sample is valid");
            let serialized = schema.formatted_text("serialized", &mut budget()).expect("the sample is small");
            let mut descriptor = BASE64_STANDARD.decode(serialized).expect("a descriptor is base64");
            edit(input, &mut descriptor)?;
            text = BASE64_STANDARD.encode(descriptor);
        }
        _ => text = edit_text(input, &text)?,
    }
    match parse(sample.format, &text, &other) {
        Ok(schema) => Ok((schema, other)),
        Err(error) if text == sample.text && other == sample.other => panic!("the sample is invalid: {error}"),
        Err(_) => Err(arbitrary::Error::IncorrectFormat),
    }
}

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let sample = input.choose(&SAMPLES)?;
    let (new, other) = edited_schema(input, sample)?;
    let parse_again = |text: &str| within_bounds(parse(sample.format, text, &other), &text);
    let identity = |schema: &Schema| within_bounds(schema.identity(&mut budget()), schema);
    let compare = |new: &Schema, old, direction| within_bounds(new.compare(old, direction, &mut budget()), &(new, old));

    let stored = parse_again(new.canonical_text())?;
    assert_eq!(stored.canonical_text(), new.canonical_text());
    assert_eq!(identity(&stored)?, identity(&new)?);
    // As in Java, an Avro record cannot read itself if the alias of one field is the name of another.
    let differences = compare(&new, &stored, Direction::Backward)?;
    assert!(differences.iter().all(|text| text.contains("matches multiple fields")), "{new:?}: {differences:?}");
    parse_again(&within_bounds(new.normalized_text(&mut budget()), &new)?)?;
    parse_again(&within_bounds(new.formatted_text("serialized", &mut budget()), &new)?)?;

    let (old, _) = edited_schema(input, sample)?;
    for (reader, writer) in [(&new, &old), (&old, &new)] {
        let backward = compare(reader, writer, Direction::Backward)?;
        assert_eq!(backward.len(), compare(writer, reader, Direction::Forward)?.len(), "{reader:?} {writer:?}");
    }
    // Either verdict is possible, but the checks must end without a panic.
    _ = new.validate_new(&mut budget());
    _ = new.validate_fields(&mut budget());
    check_tags(&new, &other)
}

fn check_tags(schema: &Schema, other: &str) -> Result<()> {
    let parse_again = |text: &str| within_bounds(parse(schema.format(), text, other), &text);
    let path = match schema.format() {
        Format::Avro => "R.a",
        Format::Json => "object.a",
        Format::Protobuf | Format::Xsd => "M.a",
    };
    let added = [EntityTags { entity: Entity::Field, path: path.to_owned(), tags: vec!["PII".to_owned()] }];
    // Not every sample contains the field, and an edit may have removed it.
    let Ok(text) = schema.tagged_text(&added, &[], &mut budget()) else { return Ok(()) };
    let tagged = parse_again(&text)?;
    let listed = within_bounds(tagged.tags(&mut budget()), &tagged)?;
    assert!(listed.iter().any(|found| found.tags.contains(&added[0].tags[0])), "{tagged:?}");
    let cleared = parse_again(&within_bounds(tagged.tagged_text(&[], &listed, &mut budget()), &tagged)?)?;
    assert!(within_bounds(cleared.tags(&mut budget()), &cleared)?.is_empty(), "{cleared:?}");
    Ok(())
}
