// SPDX-License-Identifier: Apache-2.0
//! Removes extensions and custom options from a file, for `format=ignore_extensions`.

use super::tree::{Declared, File, Message, Setting};

pub(super) fn remove(file: &mut File) {
    remove_from_message(&mut file.root);
    for service in &mut file.services {
        remove_custom_options(&mut service.options);
        for method in &mut service.methods {
            remove_custom_options(&mut method.options);
        }
    }
}

/// The parser has bounded the depth of the recursion.
fn remove_from_message(message: &mut Message) {
    message.extends.clear();
    message.extension_ranges.clear();
    remove_custom_options(&mut message.options);
    for field in &mut message.fields {
        remove_custom_options(&mut field.options);
        if let Declared::Group(group) = &mut field.declared {
            remove_from_message(group);
        }
    }
    for oneof in &mut message.oneofs {
        remove_custom_options(&mut oneof.options);
    }
    for enumeration in &mut message.enums {
        remove_custom_options(&mut enumeration.options);
        for value in &mut enumeration.values {
            remove_custom_options(&mut value.options);
        }
    }
    message.messages.iter_mut().for_each(remove_from_message);
}

/// Confluent's options stay, since they contain the tags.
fn remove_custom_options(options: &mut Vec<Setting>) {
    options.retain(|setting| !setting.path[0].starts_with('(') || setting.path[0].starts_with("(confluent."));
}
