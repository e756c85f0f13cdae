// SPDX-License-Identifier: Apache-2.0
//! Parses and prints the settings of a topic, a group or a broker.
use std::collections::BTreeMap;

use clap::Args;
use odradek_admin::plain_value;
use odradek_admin::settings::Setting;

use crate::output::{self, UsageError, escaped, or_dash};

/// The value of `--set`. A duration or a size becomes the plain number that the brokers expect.
pub(crate) fn parse(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, for example retention.ms=7d")?;
    Ok((name.to_owned(), plain_value(name, value)?))
}

/// The options that change the settings of one object.
#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// A value to set; may be repeated. Durations and sizes may have units, such as 7d or 10MiB.
    #[arg(long, value_name = "NAME=VALUE", visible_alias = "config", value_parser = parse, required_unless_present = "unset")]
    set: Vec<(String, String)>,
    /// A value to remove, so that its default applies; may be repeated.
    #[arg(long, value_name = "NAME", visible_alias = "delete-config")]
    pub(crate) unset: Vec<String>,
    /// Only check whether the changes are possible.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Changes {
    /// The values of `--set`. Fails if a name occurs twice, because the order of options must not decide.
    pub(crate) fn values(&self) -> Result<BTreeMap<String, String>, UsageError> {
        let mut values = BTreeMap::new();
        for (name, value) in &self.set {
            if values.insert(name.clone(), value.clone()).is_some() || self.unset.contains(name) {
                return Err(UsageError(format!("{name} is changed twice; name it only once in --set and --unset")));
            }
        }
        Ok(values)
    }

    /// What the command did, for its message.
    pub(crate) fn verb(&self) -> &'static str {
        if self.dry_run { "can change" } else { "changed" }
    }
}

/// A table with the value last, since values can be long.
pub(crate) fn table(settings: &[Setting]) -> String {
    let rows = settings.iter().map(|setting| {
        let value = if setting.sensitive { Some("(hidden)") } else { setting.value.as_deref() };
        [setting.name.clone(), setting.source.to_string(), or_dash(value.map(escaped))]
    });
    output::table(["SETTING", "SOURCE", "VALUE"], rows)
}
