// SPDX-License-Identifier: Apache-2.0
//! `odradek schema compatibility` and `odradek schema mode`: show or change a setting of a subject or of the registry.
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use odradek_registry_client::{Registry, Setting};
use serde_json::json;

use crate::output::{self, Output, UsageError, or_dash};

pub(super) const COMPATIBILITY_EXAMPLES: &str = "\
Examples:
  odradek schema compatibility orders-value --set FULL
  odradek schema compatibility orders-value --unset
  odradek schema compatibility --global

The levels are BACKWARD, FORWARD and FULL, each also with _TRANSITIVE, and NONE.";

pub(super) const MODE_EXAMPLES: &str = "\
Examples:
  odradek schema mode orders-value --set READONLY
  odradek schema mode orders-value --unset
  odradek schema mode --global

The modes are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("scope").required(true).args(["subject", "global"]))]
pub(super) struct Arguments {
    /// Name of the subject. It need not have a version yet.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// The default of the whole registry, instead of one subject.
    #[arg(long)]
    global: bool,
    /// The new value. Without it, the command shows the value that applies.
    #[arg(long, value_name = "VALUE")]
    set: Option<String>,
    /// Remove the subject's own value, so that the registry's default applies.
    #[arg(long, conflicts_with_all = ["set", "global"])]
    unset: bool,
}

pub(super) async fn run(
    registry: &Registry,
    setting: Setting,
    arguments: &Arguments,
    output: Output,
) -> anyhow::Result<()> {
    let subject = arguments.subject.as_deref().filter(|_| !arguments.global);
    // Registries read this as the default context without a subject, and its settings are the global ones.
    if subject == Some(":.:") {
        return Err(UsageError(":.: is no subject; for the default of the whole registry, use --global".into()).into());
    }
    if let Some(subject) = subject.filter(|_| arguments.unset) {
        registry.remove_setting(setting, subject).await?;
    }
    let value = match arguments.set.as_deref().map(str::to_uppercase) {
        Some(value) => registry.change_setting(setting, subject, &value).await.map(|()| Some(value))?,
        None => registry.setting(setting, subject).await?,
    };
    let owner = subject.map_or_else(|| "registry".to_owned(), |name| format!("subject {name}"));
    output::print_result(output, &json!({"subject": subject, setting.name(): value}), |_| {
        format!("{owner}: {} {}\n", setting.name(), or_dash(value.as_ref()))
    })
}
