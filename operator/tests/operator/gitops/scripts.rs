// SPDX-License-Identifier: Apache-2.0
//! Runs the test cases that accompany the Lua scripts in Argo CD's format, with the scripts from the keys of `argocd-cm`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::evaluation::{ArgoSettings, evaluate};
use super::kubectl::{elements, gitops, objects, read};
use super::recording::describe;

const GENERATED: &str = "# SPDX-License-Identifier: Apache-2.0\n# Recorded by `UPDATE_EXPECTED=1 make check-gitops`.\n";

fn scripts(path: &str) -> PathBuf {
    gitops("argocd/resource_customizations/odradek.dev").join(path)
}

fn input(folder: &Path, path: &Value) -> Value {
    read(&folder.join(path.as_str().unwrap())).remove(0)
}

fn run(script: &str, object: &Value) -> Value {
    evaluate([(object, script)]).remove(0).returned
}

/// Checks that the test data of the health script is what the operator has just written, and that the script returns
/// what `health_test.yaml` says. `recorded` has the objects by the names of their files.
pub(crate) fn check_health_testdata(recorded: &BTreeMap<String, Value>) {
    let (folder, settings) = (scripts("_"), ArgoSettings::read("argocd-cm.yaml"));
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        write_health_testdata(&folder, &settings, recorded);
    }
    // The conditions that the script reads, without their messages.
    let summary = |object: &Value| -> Vec<String> {
        let is_read = |line: &&str| ["Ready=", "Stalled=", "Paused="].iter().any(|type_| line.starts_with(type_));
        describe(object).lines().filter(is_read).map(|line| line.split(':').next().unwrap().to_owned()).collect()
    };
    let cases = read(&folder.join("health_test.yaml")).remove(0);
    let hint = "set UPDATE_EXPECTED=1 to record the test data again";
    assert_eq!(elements(&cases["tests"]).count(), recorded.len(), "{hint}");
    for (case, (name, present)) in elements(&cases["tests"]).zip(recorded) {
        let object = input(&folder, &case["inputPath"]);
        assert_eq!(summary(&object), summary(present), "{name}; {hint}");
        assert_eq!(run(settings.of("health", &object), &object), case["healthStatus"], "{name}; {hint}");
    }
}

fn write_health_testdata(folder: &Path, settings: &ArgoSettings, recorded: &BTreeMap<String, Value>) {
    let write = |path: &str, value: &Value| {
        std::fs::write(folder.join(path), GENERATED.to_owned() + &serde_yaml::to_string(value).unwrap()).unwrap();
    };
    let mut cases = Vec::new();
    for (name, object) in recorded {
        let mut object = object.clone();
        object["metadata"].as_object_mut().unwrap().remove("managedFields");
        let path = format!("testdata/{name}.yaml");
        write(&path, &object);
        cases.push(json!({"inputPath": path, "healthStatus": run(settings.of("health", &object), &object)}));
    }
    write("health_test.yaml", &json!({"tests": cases}));
}

#[test]
#[ignore = "needs the libraries of Argo CD and Flux; make check-gitops runs it"]
fn the_actions_of_a_cluster_pass_their_test_cases() {
    let (folder, settings) = (scripts("Cluster/actions"), ArgoSettings::read("argocd-cm.yaml"));
    let cases = read(&folder.join("action_test.yaml")).remove(0);
    for case in cases["discoveryTests"].as_array().unwrap() {
        let object = input(&folder, &case["inputPath"]);
        let actions = objects(settings.of("actions", &object)).remove(0);
        let expected: Value = elements(&case["result"])
            .map(|action| (action["name"].as_str().unwrap(), json!({"disabled": action["disabled"]})))
            .collect();
        assert_eq!(run(actions["discovery.lua"].as_str().unwrap(), &object), expected, "{case}");
    }
    for case in cases["actionTests"].as_array().unwrap() {
        let object = input(&folder, &case["inputPath"]);
        let actions = objects(settings.of("actions", &object)).remove(0);
        let action = elements(&actions["definitions"]).find(|action| action["name"] == case["action"]).unwrap();
        let expected = input(&folder, &case["expectedOutputPath"]);
        assert_eq!(run(action["action.lua"].as_str().unwrap(), &object), expected, "{case}");
    }
    let restarted = input(&folder, &json!("testdata/restarted.yaml"));
    assert!(restarted["metadata"]["annotations"][odradek_crds::names::RESTART_ANNOTATION].is_string());
}

#[test]
#[ignore = "needs the libraries of Argo CD and Flux; make check-gitops runs it"]
fn a_wave_of_applications_waits_until_they_are_synced_and_healthy() {
    let settings = ArgoSettings::read("application-health.yaml");
    let mut application = read(&gitops("argocd/applications/cluster.yaml")).remove(0);
    let script = settings.of("health", &application);
    assert_eq!(run(script, &application)["status"], "Progressing");
    for (sync, health, expected) in [
        ("OutOfSync", "Healthy", "Progressing"),
        ("Synced", "Progressing", "Progressing"),
        ("Synced", "Healthy", "Healthy"),
    ] {
        application["status"] = json!({"sync": {"status": sync}, "health": {"status": health}});
        assert_eq!(run(script, &application)["status"], expected, "{sync}, {health}");
    }
}
