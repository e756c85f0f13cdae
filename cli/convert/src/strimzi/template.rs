// SPDX-License-Identifier: Apache-2.0
//! Converts the templates of pods and volumes, and reports templates for objects that Odradek does not create.

use odradek_crds::{Kind, names};
use serde_json::{Value, json};

use super::brokers::Brokers;
use super::context::Context;
use super::field::Field;
use super::selectors::Placement;
use crate::resource::compact;
use crate::{Severity, validate};

/// The template of an object that has only labels and annotations; null if it has none.
pub(super) fn object(given: &Field<'_>) -> Value {
    let map = |name: &str| {
        compact(given.get("metadata").get(name).copy_as(Kind::Cluster, &format!("template.service.metadata.{name}")))
    };
    compact(json!({"metadata": compact(json!({"labels": map("labels"), "annotations": map("annotations")}))}))
}

/// The fields that the pods of all clients have. `path` is that of the pod in the new kind.
pub(super) fn of_client_pod(given: &Field<'_>, kind: Kind, path: &str) -> Value {
    let mut pod = json!({"metadata": object(given)["metadata"]});
    for name in ["tolerations", "priorityClassName"] {
        pod[name] = compact(given.get(name).copy_as(kind, &format!("{path}.{name}")));
    }
    let message = format!("not copied, since it may select the pods of Strimzi; {path} has this field");
    given.report_each("affinity topologySpreadConstraints", Severity::Lost, &message);
    pod
}

/// `spec.template`, with this template of the Services.
pub(super) fn convert(context: &Context<'_>, brokers: &Brokers<'_>, service: &Value) -> Value {
    let container = brokers.shared("template.kafkaContainer");
    container.get("env").lose("not copied, since it is meant for Kafka and may have secrets; see template.pod.env");
    container.get("volumeMounts").lose("not copied, since it is meant for Kafka; see template.pod.volumeMounts");
    container
        .get("securityContext")
        .refuse("the operator determines that of the container; put user and group into template.pod.securityContext");
    let template = json!({
        "pod": pod(context, brokers, &brokers.shared("template.pod")),
        "service": service,
        "persistentVolumeClaim": object(&brokers.shared("template.persistentVolumeClaim")),
        "serviceAccount": service_account(context, &context.spec().at("kafka.template.serviceAccount")),
    });
    for given in brokers.each("template") {
        given.report_each(
            "podSet statefulset initContainer jmxSecret clusterRoleBinding externalBootstrapRoute perPodRoute \
             externalBootstrapIngress perPodIngress",
            Severity::Note,
            "not needed, since the operator creates no such object from a template",
        );
        given.report_each(
            "podDisruptionBudget clusterCaCert",
            Severity::Lost,
            "the operator creates this object without a template; check whether other programs depend on these values",
        );
    }
    compact(template)
}

fn service_account(context: &Context<'_>, given: &Field<'_>) -> Value {
    let template = object(given);
    if !template.is_null() {
        let name = names::service_account(&context.cluster);
        let message = format!("the new ServiceAccount is {name}; for workload identity, let the cloud's role trust it");
        given.remark(Severity::Note, &message);
    }
    template
}

fn pod(context: &Context<'_>, brokers: &Brokers<'_>, given: &Field<'_>) -> Value {
    let mut pod = json!({"metadata": object(given)["metadata"]});
    for name in ["tolerations", "priorityClassName", "imagePullSecrets"] {
        pod[name] = compact(given.get(name).copy_as(Kind::Cluster, &format!("template.pod.{name}")));
    }
    if !pod["imagePullSecrets"].is_null() && context.changes_namespace() {
        let message = "create these Secrets in the new namespace too";
        given.get("imagePullSecrets").remark(Severity::Note, message);
    }
    let placement = Placement::new(context, brokers, &pod["metadata"]["labels"]);
    for name in ["affinity", "topologySpreadConstraints", "securityContext"] {
        pod[name] = compact(pod_field(&placement, name, &given.get(name)));
    }
    let message = "not copied, since it is meant for Kafka; see template.pod.volumes";
    given.report_each("volumes templatedVolumes", Severity::Lost, message);
    given.report_each("tmpDirSizeLimit enableServiceLinks", Severity::Note, "not needed by Odradek's brokers");
    given.report_each(
        "terminationGracePeriodSeconds schedulerName hostAliases dnsPolicy dnsConfig",
        Severity::Lost,
        "template.pod has no such field; check whether the brokers need it",
    );
    given.get("hostUsers").report(Severity::Security, "template.pod has no such field; check your policy for pods");
    compact(pod)
}

/// A field with a type of Kubernetes. An invalid one is left out as a whole, since a part has another meaning.
pub(super) fn typed_field(name: &str, given: &Field<'_>) -> Value {
    if let Err(problem) = validate::pod_field(name, given.peek()) {
        given.refuse(&format!("not converted: {problem}"));
        return Value::Null;
    }
    given.accept();
    given.peek().clone()
}

fn pod_field(placement: &Placement<'_>, name: &str, given: &Field<'_>) -> Value {
    let value = typed_field(name, given);
    match name {
        _ if given.exists() && value.is_null() => value,
        "affinity" => placement.affinity(given),
        "topologySpreadConstraints" => placement.rules(given),
        _ => value,
    }
}
