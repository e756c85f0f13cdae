// SPDX-License-Identifier: Apache-2.0
//! Converts quantities and numbers between Rust's types and the forms that Kubernetes uses.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use odradek_crds::template::Resources;

/// The value of a quantity, for comparisons; 0 for an invalid quantity, which the API server refuses.
pub fn bytes(quantity: &str) -> f64 {
    let split =
        quantity.find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | '+' | '-'))).unwrap_or(quantity.len());
    let (number, suffix) = quantity.split_at(split);
    let number: f64 = number.parse().unwrap_or(0.0);
    let factor = match suffix {
        "" => 1.0,
        "n" => 1e-9,
        "u" => 1e-6,
        "m" => 1e-3,
        "k" => 1e3,
        "M" => 1e6,
        "G" => 1e9,
        "T" => 1e12,
        "P" => 1e15,
        "E" => 1e18,
        "Ki" => 1024.0,
        "Mi" => 1024.0_f64.powi(2),
        "Gi" => 1024.0_f64.powi(3),
        "Ti" => 1024.0_f64.powi(4),
        "Pi" => 1024.0_f64.powi(5),
        "Ei" => 1024.0_f64.powi(6),
        _ => return quantity.parse().unwrap_or(0.0),
    };
    number * factor
}

pub(crate) fn requirements(resources: &Resources) -> ResourceRequirements {
    let quantities = |given: &BTreeMap<String, IntOrString>| {
        (!given.is_empty()).then(|| {
            given
                .iter()
                .map(|(name, quantity)| {
                    let text = match quantity {
                        IntOrString::Int(number) => number.to_string(),
                        IntOrString::String(text) => text.clone(),
                    };
                    (name.clone(), Quantity(text))
                })
                .collect()
        })
    };
    ResourceRequirements {
        requests: quantities(&resources.requests),
        limits: quantities(&resources.limits),
        ..ResourceRequirements::default()
    }
}

/// A number for a status; saturates.
pub(crate) fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_compare_across_units() {
        assert!(bytes("10Gi") > bytes("10G"));
        assert!((bytes("1.5Gi") - 1_610_612_736.0).abs() < 1.0);
        assert!((bytes("1e3") - 1000.0).abs() < 1e-9);
    }
}
