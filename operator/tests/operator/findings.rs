// SPDX-License-Identifier: Apache-2.0
//! A scenario of a damaged replica and a stalled task with a real API server: the condition and the events of the Cluster.

use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use odradek_crds::Cluster;
use odradek_plan::conditions;
use odradek_plan::kafka::{LogDirFindings, ReplicaFinding, ReplicaFindings};

use crate::support::{TestEnvironment, cluster_condition, small_cluster};

pub(crate) async fn the_status_shows_damage_until_its_broker_reports_the_repair(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.reconcile("c").await;
    test.kafka.serve(&test.namespace, "c");
    test.start_fake_pod("c").await;
    let reconciled = async || {
        test.reconcile("c").await;
        test.cluster("c").await
    };

    let first = vec![ReplicaFinding { topic: "orders".into(), partition_index: 3, detail: "7.log is empty".into() }];
    let damaged = LogDirFindings { repairing: ReplicaFindings { count: 1, first }, ..LogDirFindings::default() };
    test.kafka.report_findings(&test.namespace, "c", damaged);
    let cluster = reconciled().await;
    assert_eq!(cluster_condition(&cluster, "ReplicaDamaged"), "True/Repairing");
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");

    test.kafka.disconnect(&test.namespace, "c");
    test.kafka.report_findings(&test.namespace, "c", LogDirFindings::default());
    assert_eq!(cluster_condition(&reconciled().await, "ReplicaDamaged"), "True/Repairing");
    test.kafka.serve(&test.namespace, "c");
    assert_eq!(conditions::find(&reconciled().await.status.unwrap().conditions, "ReplicaDamaged"), None);

    let detail = "retention has made no progress for 70 s: no space".into();
    let first = vec![ReplicaFinding { topic: "orders".into(), partition_index: 3, detail }];
    let stalled = LogDirFindings { stalled: ReplicaFindings { count: 1, first }, ..LogDirFindings::default() };
    test.kafka.report_findings(&test.namespace, "c", stalled);
    let cluster = reconciled().await;
    assert_eq!(cluster_condition(&cluster, "Available"), "True/TasksStalled");
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");

    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    for (reason, type_) in [("Repairing", "Warning"), ("DamageCleared", "Normal"), ("TasksStalled", "Warning")] {
        let found = events.iter().filter(|event| event.reason.as_deref() == Some(reason));
        assert_eq!(found.map(|event| event.type_.as_deref()).collect::<Vec<_>>(), [Some(type_)], "{reason}");
    }
}
