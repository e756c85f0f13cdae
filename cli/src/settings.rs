// SPDX-License-Identifier: Apache-2.0
//! Parses and prints the settings of a topic, a group or a broker.
use odradek_admin::plain_value;
use odradek_admin::settings::Setting;

use crate::output::{self, escaped, or_dash};

/// The value of `--set`. A duration or a size becomes the plain number that the brokers expect.
pub(crate) fn parse(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, for example retention.ms=7d")?;
    Ok((name.to_owned(), plain_value(name, value)?))
}

/// A table with the value last, since values can be long.
pub(crate) fn table(settings: &[Setting]) -> String {
    let rows = settings.iter().map(|setting| {
        let value = if setting.sensitive { Some("(hidden)") } else { setting.value.as_deref() };
        [setting.name.clone(), setting.source.to_string(), or_dash(value.map(escaped))]
    });
    output::table(["SETTING", "SOURCE", "VALUE"], rows)
}
