// SPDX-License-Identifier: Apache-2.0
//! The CustomResourceDefinitions.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube_core::CustomResourceExt;
use serde_json::{Value, json};

use crate::{Capture, Cluster, Connect, Connector, Group, Kind, Mirror, Team, Topic, User};

/// All definitions, in the order of their installation.
///
/// Completes the derived schemas: removes `nullable`, since the API server drops null values anyway, and gives
/// `status` a default, so that a new resource has the condition `Ready=Unknown` from its creation on.
pub fn definitions() -> Vec<CustomResourceDefinition> {
    Kind::ALL
        .into_iter()
        .map(|kind| {
            let derived = match kind {
                Kind::Cluster => Cluster::crd(),
                Kind::Topic => Topic::crd(),
                Kind::Group => Group::crd(),
                Kind::User => User::crd(),
                Kind::Team => Team::crd(),
                Kind::Connect => Connect::crd(),
                Kind::Connector => Connector::crd(),
                Kind::Capture => Capture::crd(),
                Kind::Mirror => Mirror::crd(),
            };
            let mut json = serde_json::to_value(derived).expect("a CustomResourceDefinition is plain JSON");
            let schema = &mut json["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            drop_nullable(schema);
            let status = &mut schema["properties"]["status"];
            status["default"] = json!({"conditions": initial_conditions()});
            status["properties"]["conditions"]["default"] = initial_conditions();
            status["description"] = json!("The observed state.");
            schema["properties"]["spec"]["description"] = json!("The desired state.");
            serde_json::from_value(json).expect("the finished schema keeps the definition's shape")
        })
        .collect()
}

/// The conditions of a resource before its first reconciliation.
fn initial_conditions() -> Value {
    json!([{
        "type": "Ready",
        "status": "Unknown",
        "reason": "NotReconciled",
        "message": "waiting for the operator to reconcile this resource",
        "lastTransitionTime": "1970-01-01T00:00:00Z",
    }])
}

/// Removes `nullable: true` from schemas, but keeps a property of that name.
fn drop_nullable(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.get("nullable").is_some_and(Value::is_boolean) {
                fields.remove("nullable");
            }
            fields.values_mut().for_each(drop_nullable);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nullable),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
