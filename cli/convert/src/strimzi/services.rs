// SPDX-License-Identifier: Apache-2.0
//! Converts the templates of Services. Strimzi uses a separate template for each kind of Service, whereas Odradek uses
//! one template for all of them.

use serde_json::Value;

use super::brokers::Brokers;
use super::field::Field;
use super::template;
use crate::Severity;

/// `spec.template.service` if the templates are equal. Otherwise null, and the listeners for clients outside of Kubernetes
/// get the annotations of their Services, which may keep a load balancer private.
pub(super) fn convert(kafka: &Field<'_>, brokers: &Brokers<'_>, listeners: &mut [Value]) -> Value {
    let internal = ["template.bootstrapService", "template.brokersService"].map(|path| kafka.at(path));
    let external = [kafka.at("template.externalBootstrapService"), brokers.shared("template.perPodService")];
    let mut listeners: Vec<&mut Value> =
        listeners.iter_mut().filter(|listener| listener["type"] != "internal").collect();
    let mut used = internal.to_vec();
    if listeners.is_empty() {
        for given in &external {
            given.note("not needed, since no listener is for clients outside of Kubernetes");
        }
    } else {
        used.extend(external);
    }
    let templates: Vec<Value> = used.iter().map(template::object).collect();
    for given in &internal {
        given.report_each(
            "ipFamilyPolicy ipFamilies",
            Severity::Lost,
            "the Services get the default of Kubernetes; check it",
        );
    }
    if templates.iter().all(|template| *template == templates[0]) {
        return templates[0].clone();
    }
    let message =
        "not converted, since one template holds for all Services; add it to template.service if it suits all";
    let places = [None, None, Some(&["bootstrap", "annotations"][..]), Some(&["perBrokerAnnotationsTemplate"][..])];
    for ((given, template), place) in used.iter().zip(&templates).zip(places) {
        for name in ["labels", "annotations"] {
            let Some(entries) = template["metadata"][name].as_object() else { continue };
            let Some(place) = place.filter(|_| name == "annotations") else {
                given.get("metadata").get(name).lose(message);
                continue;
            };
            for listener in &mut listeners {
                let annotations = place.iter().fold(&mut listener["configuration"], |value, name| &mut value[name]);
                for (key, value) in entries {
                    if annotations[key].is_null() {
                        annotations[key] = value.clone();
                    }
                }
            }
        }
    }
    Value::Null
}
