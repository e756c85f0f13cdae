// SPDX-License-Identifier: Apache-2.0
//! The features of Protobuf editions that change how a record is encoded (protobuf.dev, "Feature Settings for
//! Editions").
//!
//! Confluent's Java client cannot parse the statement `edition`. As in Confluent's registry, a file of an edition is
//! therefore stored in the syntax of proto2, and keeps its `features` options. Files and fields can set the features
//! of this module, but messages cannot.

use super::tree::{Constant, Label, Setting};

/// The name of the option.
pub(super) const FEATURES: &str = "features";

// The values of `google.protobuf.Edition`.
const EDITION_2023: i64 = 1000;
const EDITION_2024: i64 = 1001;

#[derive(Clone, Copy)]
pub(super) struct Features {
    /// The label that replaces `optional`. A field without a label has implicit presence.
    pub(super) presence: Option<Label>,
    pub(super) is_packed: bool,
    /// Whether a message is encoded like a group.
    pub(super) is_delimited: bool,
}

impl Features {
    pub(super) fn new(is_proto3: bool) -> Self {
        Self { presence: Some(Label::Optional), is_packed: is_proto3, is_delimited: false }
    }

    /// Applies the options of a file or a field.
    pub(super) fn with_options(mut self, options: &[Setting]) -> Self {
        for (name, value) in options.iter().flat_map(features_of) {
            let Constant::Word(word) = value else { continue };
            match (name.as_str(), word.as_str()) {
                ("field_presence", "EXPLICIT") => self.presence = Some(Label::Optional),
                ("field_presence", "IMPLICIT") => self.presence = None,
                ("field_presence", "LEGACY_REQUIRED") => self.presence = Some(Label::Required),
                ("repeated_field_encoding", _) => self.is_packed = word == "PACKED",
                ("message_encoding", _) => self.is_delimited = word == "DELIMITED",
                _ => {}
            }
        }
        self
    }
}

/// The oldest edition in which a descriptor may contain this option. `None` if the option needs no edition.
pub(super) fn required_edition(setting: &Setting) -> Option<i64> {
    let is_newer = features_of(setting)
        .iter()
        .any(|(name, _)| name == "enforce_naming_style" || name == "default_symbol_visibility");
    (setting.path[0] == FEATURES).then_some(if is_newer { EDITION_2024 } else { EDITION_2023 })
}

fn features_of(setting: &Setting) -> Vec<(String, Constant)> {
    if setting.path[0] == FEATURES
        && let Constant::Message(members) = setting.whole_value()
    {
        members
    } else {
        Vec::new()
    }
}
