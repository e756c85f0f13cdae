// SPDX-License-Identifier: Apache-2.0
//! Tests of the CustomResourceDefinitions with a real API server, which has to refuse all samples in `bad/*.yaml`.
//! The first line of a sample is a part of the expected error. If a sample has two documents, the object is
//! created with the first one and updated to the second one.

use kube::Client;
use kube::api::{Api, DynamicObject, PostParams};
use odradek_crds::{Cluster, Kind, Topic, User};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::checkout;

use crate::converted;
use crate::scenario::scenario;
use crate::support::{
    TestEnvironment, api_of, cluster_condition, small_cluster, start_api_server, topic_condition, user_condition,
};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn definitions_are_accepted_and_bad_samples_refused() {
    let (plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, "definitions").await;

    scenario!(a_new_resource_has_the_condition_ready_unknown(&test));
    scenario!(the_samples_in_manifests_are_accepted(&test));
    scenario!(bad_samples_are_refused_with_the_expected_error(&test));
    scenario!(converted::the_results_of_convert_are_accepted(&plane, &test));
    scenario!(converted::the_commands_of_convert_keep_the_cas_and_passwords(&plane, &test));
}

async fn a_new_resource_has_the_condition_ready_unknown(test: &TestEnvironment) {
    let cluster: Cluster = test.create(&small_cluster("early")).await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "Unknown/NotReconciled");
    assert_eq!(cluster_condition(&test.cluster("early").await, "Ready"), "Unknown/NotReconciled");
    let topic: Topic = test
        .create("{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: early}, spec: {clusterRef: {name: early}}}")
        .await;
    assert_eq!(topic_condition(&topic, "Ready"), "Unknown/NotReconciled");
    let user: User = test
        .create("{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: early}, spec: {clusterRef: {name: early}, authentication: {type: oauth}}}")
        .await;
    assert_eq!(user_condition(&user, "Ready"), "Unknown/NotReconciled");
}

async fn the_samples_in_manifests_are_accepted(test: &TestEnvironment) {
    let samples = checkout().join("manifests/samples");
    for sample in std::fs::read_dir(samples).unwrap() {
        let path = sample.unwrap().path();
        let yaml = std::fs::read_to_string(&path).unwrap();
        if let Err(error) = create(&test.client, &test.namespace, &yaml).await {
            panic!("{}: {error}", path.display());
        }
    }
}

async fn bad_samples_are_refused_with_the_expected_error(test: &TestEnvironment) {
    let folder = checkout().join("operator/tests/bad");
    let mut samples: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    samples.sort();
    assert!(samples.len() >= 20, "only {} bad samples were found", samples.len());
    let mut faults = Vec::new();
    for path in samples {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        let expected = text.lines().next().unwrap().trim_start_matches("# ").to_owned();
        let documents: Vec<&str> = text.split("\n---\n").collect();
        let refused = match documents.as_slice() {
            [only] => create(&test.client, &test.namespace, only).await.err(),
            [before, after] => {
                if let Err(error) = create(&test.client, &test.namespace, before).await {
                    faults.push(format!("{name}: the first document was refused: {error}"));
                    continue;
                }
                replace(&test.client, &test.namespace, after).await.err()
            }
            _ => panic!("{name}: one or two documents"),
        };
        match refused {
            None => faults.push(format!("{name}: accepted, expected {expected:?}")),
            Some(error) if !error.contains(&expected) => {
                faults.push(format!("{name}: expected {expected:?}, got {error}"));
            }
            Some(_) => {}
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn parse(client: &Client, namespace: &str, yaml: &str) -> (Api<DynamicObject>, DynamicObject) {
    let object: DynamicObject = serde_yaml::from_str(yaml).unwrap();
    let kind = Kind::from_name(&object.types.as_ref().unwrap().kind).unwrap();
    (api_of(client, namespace, kind), object)
}

async fn create(client: &Client, namespace: &str, yaml: &str) -> Result<(), String> {
    let (api, object) = parse(client, namespace, yaml);
    api.create(&PostParams::default(), &object).await.map(drop).map_err(|error| error.to_string())
}

async fn replace(client: &Client, namespace: &str, yaml: &str) -> Result<(), String> {
    let (api, mut object) = parse(client, namespace, yaml);
    let live = api.get(object.metadata.name.as_ref().unwrap()).await.unwrap();
    object.metadata.resource_version = live.metadata.resource_version;
    let name = object.metadata.name.clone().unwrap();
    api.replace(&name, &PostParams::default(), &object).await.map(drop).map_err(|error| error.to_string())
}
