// SPDX-License-Identifier: Apache-2.0
//! Visits the messages and fields that can be tagged. Their paths are `Order.Line` and `Order.Line.price`, without the
//! package. The path of a field may also name its oneof.

use super::tree::{Constant, Message, Setting};
use crate::budget::Budget;
use crate::error::Error;
use crate::tagging::{Entity, TagEditor};

/// The field of `confluent.Meta` that lists the tags.
const TAGS: &str = "tags";

/// Visits the messages within `parent`. The parser has bounded the depth of the recursion.
pub(super) fn visit(
    parent: &mut Message,
    scope: &str,
    editor: &mut TagEditor,
    budget: &mut Budget,
) -> Result<(), Error> {
    for message in &mut parent.messages {
        let path = format!("{scope}.{}", message.name);
        visit_options(
            &[(Entity::Record, path.clone())],
            &mut message.options,
            "confluent.message_meta",
            editor,
            budget,
        )?;
        for field in &mut message.fields {
            let mut names = vec![(Entity::Field, format!("{path}.{}", field.name))];
            if let Some(index) = field.oneof {
                names.push((Entity::Field, format!("{path}.{}.{}", message.oneofs[index].name, field.name)));
            }
            visit_options(&names, &mut field.options, "confluent.field_meta", editor, budget)?;
        }
        visit(message, &path, editor, budget)?;
    }
    Ok(())
}

/// If the tags change, replaces all settings of the option `extension` by a single one.
fn visit_options(
    names: &[(Entity, String)],
    options: &mut Vec<Setting>,
    extension: &str,
    editor: &mut TagEditor,
    budget: &mut Budget,
) -> Result<(), Error> {
    let is_meta = |setting: &Setting| setting.path[0].trim_matches(['(', '.', ')']) == extension;
    let mut members: Vec<(String, Constant)> = Vec::new();
    for setting in options.iter().filter(|setting| is_meta(setting)) {
        if let Constant::Message(more) = setting.whole_value() {
            members.extend(more);
        }
    }
    let mut tags = Vec::new();
    for (_, value) in members.iter().filter(|(name, _)| name == TAGS) {
        for item in value.clone().into_items() {
            if let Constant::Text(tag) = item {
                tags.push(String::from_utf8_lossy(&tag).into_owned());
            }
        }
    }
    let Some(edited) = editor.visit(names, &tags, budget)? else { return Ok(()) };
    let position = members.iter().position(|(name, _)| name == TAGS).unwrap_or(members.len());
    members.retain(|(name, _)| name != TAGS);
    if !edited.is_empty() {
        let items = edited.into_iter().map(|tag| Constant::Text(tag.into_bytes())).collect();
        members.insert(position, (TAGS.to_owned(), Constant::List(items)));
    }
    options.retain(|setting| !is_meta(setting));
    if !members.is_empty() {
        options.push(Setting::new(&format!("({extension})"), Constant::Message(members)));
    }
    Ok(())
}
