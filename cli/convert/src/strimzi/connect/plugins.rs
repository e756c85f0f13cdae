// SPDX-License-Identifier: Apache-2.0
//! Converts the plugins that Strimzi builds into an image to plugins that each worker pod downloads.

use odradek_crds::Kind;
use serde_json::{Value, json};

use crate::resource::compact;
use crate::strimzi::field::Field;
use crate::{Severity, schema};

pub(super) fn convert(spec: &Field<'_>) -> Value {
    spec.get("plugins")
        .lose("images are not mounted as plugins; name their archives in spec.plugins, or use spec.image");
    let build = spec.get("build");
    build.report_each("output resources", Severity::Note, "not needed; each pod downloads the plugins when it starts");
    let plugins = build.get("plugins").items().into_iter().filter_map(|plugin| {
        let name = plugin.get("name").copy_as(Kind::Connect, "plugins.name");
        let artifacts: Vec<Value> = plugin.get("artifacts").items().iter().filter_map(artifact).collect();
        (!artifacts.is_empty()).then(|| json!({"name": name, "artifacts": artifacts}))
    });
    compact(plugins.collect())
}

fn artifact(given: &Field<'_>) -> Option<Value> {
    let (url, checksum) = (given.get("url").text(), given.get("sha512sum").text());
    let is_valid = |field: &str, value: Option<&str>| {
        value.is_some_and(|value| schema::accepts(Kind::Connect, &format!("plugins.artifacts.{field}"), &json!(value)))
    };
    let problem = match given.get("type").text() {
        Some("maven") => "dependencies are not resolved; name the plugin's archive, or each jar, in spec.plugins",
        type_ if !matches!(type_, Some("jar" | "tgz" | "zip")) => {
            "it is no jar or archive; put the file into spec.image"
        }
        _ if !is_valid("url", url) => "its url is not one of HTTP or HTTPS without a password; use another one",
        _ if !is_valid("sha512", checksum) => "it has no valid checksum; add sha512sum",
        _ => {
            if given.get("insecure").flag() == Some(true) {
                given
                    .get("insecure")
                    .lose("the server's certificate is always checked; see docs/reference/command-line.md");
            }
            return Some(json!({"url": url, "sha512": checksum}));
        }
    };
    given.lose(&format!("left out, since {problem}"));
    None
}
