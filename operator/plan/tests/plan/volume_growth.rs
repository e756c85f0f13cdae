// SPDX-License-Identifier: Apache-2.0
//! The decisions of `spec.storage.autoGrow`.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_plan::cluster::volume_growth::{GROWING, Growth, condition, decide, refused, size_of_new};
use odradek_plan::conditions::merge;
use odradek_plan::placement::Space;
use odradek_plan::quantity::bytes;
use serde_json::{Value, json};

fn claim_with(requested: &str, status: &Value) -> PersistentVolumeClaim {
    let claim = json!({"spec": {"resources": {"requests": {"storage": requested}}}, "status": status});
    serde_json::from_value(claim).expect("a claim")
}

fn claim(requested: &str, capacity: &str) -> PersistentVolumeClaim {
    claim_with(requested, &json!({"capacity": {"storage": capacity}}))
}

fn summary(growth: Growth) -> String {
    match growth {
        Growth::Request(size) => size,
        Growth::Wait { reason, .. } => reason.to_owned(),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_volume_grows_by_half_once_at_a_time_up_to_the_maximum() {
    for (case, requested, capacity, file_system, used_percent, expected) in [
        ("below the threshold", "100Gi", "100Gi", "98Gi", 79, "NotNeeded"),
        ("at the threshold", "100Gi", "100Gi", "98Gi", 80, "150Gi"),
        ("a small volume with large tables", "300Mi", "300Mi", "236Mi", 80, "450Mi"),
        ("rounded up", "225Gi", "225Gi", "225Gi", 80, "338Gi"),
        ("larger than requested", "1Gi", "4Gi", "4Gi", 80, "6144Mi"),
        ("the driver works", "150Gi", "100Gi", "98Gi", 99, "Growing"),
        ("the claim is stale", "150Gi", "100Gi", "148Gi", 99, "Growing"),
        ("the figures are stale", "150Gi", "150Gi", "100Gi", 99, "Growing"),
        ("the last step", "800Gi", "800Gi", "800Gi", 80, "1Ti"),
        ("space at the maximum", "1Ti", "1Ti", "1Ti", 79, "NotNeeded"),
        ("full at the maximum", "1024Gi", "1024Gi", "1Ti", 80, "MaxSizeReached"),
        ("above the maximum", "2Ti", "2Ti", "2Ti", 80, "MaxSizeReached"),
        ("a folder of a node", "1Gi", "1Gi", "100Gi", 90, "SharedFileSystem"),
        ("a file system without a size", "1Gi", "1Gi", "0", 100, "NotNeeded"),
    ] {
        let total = bytes(file_system) as u64;
        let space = Space { total, free: total * (100 - used_percent) / 100 };
        assert_eq!(summary(decide(&claim(requested, capacity), Some(space), "1Ti")), expected, "{case}");
    }
}

#[test]
fn a_failed_expansion_is_reported_and_not_repeated_for_new_volumes() {
    for mut status in [
        json!({"conditions": [{"type": "ControllerResizeError", "status": "True"}]}),
        json!({"allocatedResourceStatuses": {"storage": "NodeResizeInfeasible"}}),
    ] {
        status["capacity"] = json!({"storage": "2Gi"});
        let failed = claim_with("3Gi", &status);
        assert_eq!(summary(decide(&failed, None, "1Ti")), "ExpansionFailed");
        assert_eq!(size_of_new("1Gi", "1Ti", &[&failed]), "2Gi");
    }
}

#[test]
fn a_new_volume_has_the_largest_size_between_the_spec_and_the_maximum() {
    let claims = [&claim("2Gi", "2Gi"), &claim("6Gi", "4Gi"), &claim_with("9Gi", &json!({"phase": "Pending"}))];
    for (size, max_size, expected) in [("1Gi", "1Ti", "6Gi"), ("1Gi", "5Gi", "5Gi"), ("7Gi", "5Gi", "7Gi")] {
        assert_eq!(size_of_new(size, max_size, &claims), expected);
    }
}

#[test]
fn a_problem_stays_in_the_status_until_its_own_broker_reports_space() {
    let mut previous = Vec::new();
    for (first, second, expected) in [
        (Growth::NotMeasured, Growth::NotMeasured, "NotMeasured"),
        (Growth::Wait { reason: GROWING, problem: String::new() }, refused("quota"), "ExpansionRefused"),
        (Growth::NotNeeded, Growth::NotMeasured, "ExpansionRefused"),
        (Growth::NotMeasured, Growth::NotNeeded, "SpaceAvailable"),
    ] {
        let next = condition(&[("data-c-1".into(), first), ("data-c-10".into(), second)].into(), &previous);
        assert_eq!(next.reason, expected);
        previous = merge(&previous, vec![next], None, &Time(Timestamp::UNIX_EPOCH));
    }
}
