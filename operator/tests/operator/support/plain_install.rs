// SPDX-License-Identifier: Apache-2.0
//! Installs the definitions and the operator's permissions from `manifests/install.yaml`.

use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, ResourceExt};
use odradek_harness::checkout;

/// Applies the plain install manifest like `kubectl apply --server-side -f`.
pub(crate) async fn install(client: &Client) {
    let yaml = std::fs::read_to_string(checkout().join("manifests/install.yaml")).unwrap();
    let params = PatchParams::apply("kubectl").force();
    for document in yaml.split("\n---\n") {
        if document.lines().all(|line| line.trim().is_empty() || line.starts_with('#')) {
            continue;
        }
        let object: DynamicObject = serde_yaml::from_str(document).unwrap();
        let types = object.types.clone().unwrap();
        let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(&types).unwrap());
        let api: Api<DynamicObject> = match object.namespace() {
            Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &resource),
            None => Api::all_with(client.clone(), &resource),
        };
        api.patch(&object.name_any(), &params, &Patch::Apply(&object))
            .await
            .unwrap_or_else(|error| panic!("{} {}: {error}", types.kind, object.name_any()));
    }
}
