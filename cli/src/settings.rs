// SPDX-License-Identifier: Apache-2.0
//! The settings of a topic or a broker as text.
use odradek_admin::settings::Setting;

use crate::output::{self, escaped, or_dash};

/// A table with the value last, since values can be long.
pub(crate) fn table(settings: &[Setting]) -> String {
    let rows = settings.iter().map(|setting| {
        let value = if setting.sensitive { Some("(hidden)") } else { setting.value.as_deref() };
        [setting.name.clone(), setting.source.to_string(), or_dash(value.map(escaped))]
    });
    output::table(["SETTING", "SOURCE", "VALUE"], rows)
}
