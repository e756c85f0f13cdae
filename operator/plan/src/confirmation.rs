// SPDX-License-Identifier: Apache-2.0
//! Checks that a person has confirmed a change that could delete records. Does no I/O.
//!
//! An annotation can stay in Git for years, so a value such as `true` would also confirm changes that no person has seen. The
//! value is therefore a code, which is derived from the change and from the uid of the resource. A resource that is applied
//! again after a disaster has another uid. The code prevents accidents; it is not a secret.

use kube_core::{Resource, ResourceExt};
use odradek_crds::names::CONFIRM_DELETION_ANNOTATION;
use serde_json::{Value, json};

use crate::fingerprint;

/// The annotation that the resource still needs for this change, as `name=code`; `None` if the change is confirmed.
pub(crate) fn missing_annotation(resource: &impl Resource, change: &Value) -> Option<String> {
    let code = fingerprint::of(&json!([resource.meta().uid, change]));
    let is_confirmed = resource.annotations().get(CONFIRM_DELETION_ANNOTATION) == Some(&code);
    (!is_confirmed).then(|| format!("{CONFIRM_DELETION_ANNOTATION}={code}"))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;

    #[test]
    fn a_code_confirms_one_change_of_one_resource() {
        let missing = |uid: &str, value: &str, change: &str| {
            let metadata = json!({"uid": uid, "annotations": {CONFIRM_DELETION_ANNOTATION: value}});
            let resource: ConfigMap = serde_json::from_value(json!({"metadata": metadata})).unwrap();
            missing_annotation(&resource, &json!(change))
        };
        let annotation = missing("first", "true", "shorter").unwrap();
        let (_, code) = annotation.split_once('=').unwrap();
        assert_eq!(missing("first", code, "shorter"), None);
        assert!(missing("first", code, "even shorter").is_some());
        assert!(missing("second", code, "shorter").is_some());
    }
}
