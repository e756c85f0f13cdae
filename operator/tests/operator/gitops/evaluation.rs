// SPDX-License-Identifier: Apache-2.0
//! Evaluates objects with kstatus and with Lua scripts, by the Go program in `tools/setup/gitops`.

use std::process::Command;

use odradek_e2e::workspace::Workspace;
use odradek_e2e::{command, tools};
use serde::Deserialize;
use serde_json::{Value, json};

use super::kubectl::{PROGRAM_TIMEOUT, gitops, read};

/// The results for one object.
#[derive(Debug, Deserialize)]
pub(crate) struct Evaluation {
    /// The status that kstatus computes.
    pub(crate) kstatus: String,
    /// What the script returns.
    pub(crate) returned: Value,
}

/// The keys of `argocd-cm`, as users install them.
pub(crate) struct ArgoSettings(Value);

impl ArgoSettings {
    pub(crate) fn read(file: &str) -> Self {
        Self(read(&gitops("argocd").join(file)).remove(0)["data"].take())
    }

    /// The customization for the kind of the object; `what` is `health` or `actions`.
    pub(crate) fn of(&self, what: &str, object: &Value) -> &str {
        let (group, _) = object["apiVersion"].as_str().unwrap().split_once('/').unwrap();
        let key = format!("resource.customizations.{what}.{group}_{}", object["kind"].as_str().unwrap());
        self.0[&key].as_str().unwrap_or_else(|| panic!("argocd-cm has no key {key}"))
    }
}

/// Evaluates each object with its script.
pub(crate) fn evaluate<'a>(requests: impl IntoIterator<Item = (&'a Value, &'a str)>) -> Vec<Evaluation> {
    let requests: Value =
        requests.into_iter().map(|(object, script)| json!({"object": object, "script": script})).collect();
    let workspace = Workspace::create("gitops").unwrap();
    let mut program = Command::new(tools::built("gitops").unwrap());
    program.arg(workspace.write("requests.json", requests.to_string()).unwrap());
    serde_json::from_str(&command::output_blocking(program, PROGRAM_TIMEOUT).unwrap()).unwrap()
}
