// SPDX-License-Identifier: Apache-2.0
//! Edits the settings of a topic or a group. The usual settings have controls of their own, and all others are lines of
//! `NAME=VALUE` in the field `settings`.
use std::collections::BTreeMap;

use maud::{Html, html};
use odradek_admin::Error;
use odradek_admin::settings::Setting;

use super::amount::Amount;
use super::input::Input;
use crate::format::NONE;
use crate::html::{Column, Table, section};

/// The hidden field with the lines of the settings that the object had when the form was opened.
const BEFORE: &str = "before";

/// The setting of a text field or a list, and a test whether the control can show a value.
type TextControl = (&'static str, fn(&str) -> bool);

/// The settings that have controls in a form. The name of each field is the name of its setting.
pub(super) struct Controls {
    pub(super) texts: &'static [TextControl],
    pub(super) amounts: &'static [Amount],
}

impl Controls {
    /// Puts a line `NAME=VALUE` into its control. Returns false if no control can show it.
    pub(super) fn preset(&self, input: &mut Input, line: &str) -> bool {
        let (name, value) = line.split_once('=').unwrap_or_default();
        if self.texts.iter().any(|(setting, can_show)| *setting == name && can_show(value)) {
            input.preset(name, value);
            return true;
        }
        self.amounts.iter().any(|amount| amount.setting == name && amount.preset(input, value))
    }

    /// Fills the form with the values that the object has of its own. Returns a hidden field, which the form must contain.
    pub(super) fn load<'a>(&self, input: &mut Input, settings: impl IntoIterator<Item = &'a Setting>) -> Html {
        let own = settings.into_iter().filter(|setting| setting.changed);
        // A value that is hidden, or does not fit on a line, is not in the form, and so it stays as it is.
        let lines = own.filter_map(|setting| Some(format!("{}={}", setting.name, setting.value.as_ref()?)));
        let lines: String = lines.filter(|line| !line.contains(char::is_control)).map(|line| line + "\n").collect();
        let others: Vec<&str> = lines.lines().filter(|line| !self.preset(input, line)).collect();
        input.preset("settings", others.join("\n"));
        remember(input, &lines)
    }

    /// The settings of the controls and of the lines.
    pub(super) fn all_settings(&self, input: &Input) -> Result<BTreeMap<String, String>, Error> {
        let mut settings = input.settings("settings")?;
        let mut add = |name: &str, value: String| match settings.insert(name.to_owned(), value) {
            Some(_) => Err(Error::invalid("settings", format!("a field above sets {name} too; remove its line"))),
            None => Ok(()),
        };
        for (name, _) in self.texts {
            match input.get(name).trim() {
                "" => {}
                value => add(name, value.to_owned())?,
            }
        }
        for amount in self.amounts {
            if let Some(number) = amount.parse(input)? {
                add(amount.setting, number.to_string())?;
            }
        }
        Ok(settings)
    }
}

/// The hidden field from which [`edits`] learns the former values. `lines` have the form `NAME=VALUE`.
pub(super) fn remember(input: &mut Input, lines: &str) -> Html {
    input.preset(BEFORE, lines);
    html! { input type="hidden" name=(BEFORE) value=(input.get(BEFORE)); }
}

/// The values to set and the names to remove, so that the object has the values `wanted`. Only what the visitor has edited
/// is a change, since another client may have changed other settings meanwhile.
pub(super) fn edits(
    input: &Input,
    mut wanted: BTreeMap<String, String>,
) -> Result<(BTreeMap<String, String>, Vec<String>), Error> {
    let before = input.settings(BEFORE)?;
    let unset = before.keys().filter(|name| !wanted.contains_key(*name)).cloned().collect();
    wanted.retain(|name, value| before.get(name) != Some(value));
    Ok((wanted, unset))
}

/// The settings for which the object has no value of its own.
pub(super) fn defaults_table(settings: &[Setting]) -> Html {
    let rows = settings.iter().filter(|setting| !setting.changed).map(|setting| {
        let value = setting.value.as_deref().filter(|value| !value.is_empty()).unwrap_or(NONE);
        [html! { span.mono { (setting.name) } }, html! { span.mono { (value) } }]
    });
    section("Defaults", Table::new("Defaults", [Column::long("Setting"), Column::long("Default")]).rows(rows))
}
