// SPDX-License-Identifier: Apache-2.0
//! The forms that register a schema, and set the compatibility level of a subject.
use maud::html;
use odradek_admin::Error;
use odradek_registry_client::{Reference, Registry};

use super::change::Change;
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use super::registry::{FORMATS, LevelChange, NewSchema};
use crate::html::{Column, Field, Table, section};
use crate::problem::Problem;

/// Each compatibility level, and what it requires of a new version.
const LEVELS: [(&str, &str); 7] = [
    ("BACKWARD", "It can read the data of the latest version. Upgrade the consumers first."),
    ("BACKWARD_TRANSITIVE", "It can read the data of all versions."),
    ("FORWARD", "The latest version can read its data. Upgrade the producers first."),
    ("FORWARD_TRANSITIVE", "All versions can read its data."),
    ("FULL", "Both directions work with the latest version."),
    ("FULL_TRANSITIVE", "Both directions work with all versions."),
    ("NONE", "Nothing is checked, so consumers may be unable to read some records."),
];

pub(super) static REGISTER: Form = Form {
    label: "Register schema",
    path: "/register-schema",
    keys: &[],
    kind: Kind::Plain,
    object: |input| Object::Subject(input.get("subject").trim().to_owned()),
    // A registry does not report permissions.
    right: Right::Unknown,
    load: Load::Registry(|registry, input| Box::pin(load_latest(registry, input))),
    fields: |input| {
        vec![
            Field::text("subject", "Subject", input.get("subject"))
                .hint("Such as orders-value, for the values of the topic orders.")
                .required(),
            Field::select(
                "schemaType",
                "Format",
                input.get("schemaType"),
                &FORMATS.map(|(name, label, _)| (name, label)),
            ),
            Field::lines("schema", "Schema", input.get("schema"), 16)
                .hint("The command reads this text from the file that it names.")
                .required(),
            Field::lines("references", "References", input.get("references"), 2)
                .hint("One NAME=SUBJECT:VERSION on each line, for each registered schema that this one imports."),
        ]
    },
    parse: |input| {
        input.required("schema")?;
        Ok(Change::RegisterSchema(NewSchema {
            subject: input.required("subject")?,
            schema: input.get("schema").replace("\r\n", "\n"),
            schema_type: Some(input.get("schemaType").to_owned()).filter(|format| !format.is_empty()),
            references: parse_references(input.get("references"))?,
        }))
    },
};

pub(super) static SET_COMPATIBILITY: Form = Form {
    label: "Set compatibility",
    path: "/schema/compatibility",
    keys: &["subject"],
    kind: Kind::Plain,
    object: |input| Object::Subject(input.get("subject").to_owned()),
    right: Right::Unknown,
    load: Load::Registry(|registry, input| Box::pin(load_level(registry, input))),
    fields: |input| {
        vec![Field::select("level", "Compatibility", input.get("level"), &LEVELS.map(|(level, _)| (level, level)))]
    },
    parse: |input| {
        let subject = input.get("subject").to_owned();
        Ok(Change::SetCompatibility(LevelChange { subject, level: input.required("level")? }))
    },
};

fn parse_references(text: &str) -> Result<Vec<Reference>, Error> {
    let parse = |line: &str| {
        let (name, target) = line.trim().rsplit_once('=')?;
        let (subject, version) = target.rsplit_once(':')?;
        Some(Reference { name: name.to_owned(), subject: subject.to_owned(), version: version.parse().ok()? })
    };
    let wrong = |index: usize| {
        let expected = "expected NAME=SUBJECT:VERSION, such as money.proto=money:1";
        Error::invalid("references", format!("line {}: {expected}", index + 1))
    };
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    lines.map(|(index, line)| parse(line).ok_or_else(|| wrong(index))).collect()
}

/// A new version of an existing subject starts as a copy of the latest one.
async fn load_latest(registry: &Registry, input: &mut Input) -> Result<Context, Problem> {
    let latest = match input.get("subject").trim() {
        "" => None,
        subject => match registry.describe(subject, None).await {
            Err(error) if error.is_not_found() => None,
            described => Some(described?),
        },
    };
    let Some(latest) = latest else {
        let text = html! { p { "The schema becomes the next version of the subject, or creates the subject." } };
        return Ok(Context::introduction(text));
    };
    let definition = &latest.selected.definition;
    let references = definition.references.iter().flatten();
    let references = references.map(|Reference { name, subject, version }| format!("{name}={subject}:{version}"));
    input.preset("schemaType", definition.format());
    input.preset("schema", definition.indented());
    input.preset("references", references.collect::<Vec<_>>().join("\n"));
    Ok(Context::introduction(html! {
        p {
            "The latest version of " strong { bdi { (latest.selected.subject) } } " is " (latest.selected.version) "."
            @if let Some(level) = &latest.compatibility { " A new version must meet the compatibility level " (level) "." }
        }
    }))
}

async fn load_level(registry: &Registry, input: &mut Input) -> Result<Context, Problem> {
    let level = registry.describe(input.get("subject"), None).await?.compatibility;
    input.preset("level", level.as_deref().unwrap_or(LEVELS[0].0));
    let rows = LEVELS.map(|(level, rule)| [html! { (level) }, html! { (rule) }]);
    let table = Table::new("Compatibility levels", [Column::long("Level"), Column::long("A new version")]).rows(rows);
    Ok(Context {
        introduction: html! {
            p {
                @if let Some(level) = &level { "The level of " strong { bdi { (input.get("subject")) } } " is " (level) ". " }
                "A new level applies to the versions that are registered from now on."
            }
        },
        details: section("What each level requires", table),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_may_name_a_url_and_a_context() {
        let [parsed] = &parse_references("\r\n https://a.test/x?v=1=:.shop:money:3 \r\n").unwrap()[..] else {
            panic!()
        };
        assert_eq!((&*parsed.name, &*parsed.subject, parsed.version), ("https://a.test/x?v=1", ":.shop:money", 3));
        assert!(parse_references("a=b:1\na=b").unwrap_err().to_string().starts_with("line 2: expected"));
    }
}
