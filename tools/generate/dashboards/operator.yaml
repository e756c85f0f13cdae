# SPDX-License-Identifier: Apache-2.0
# tools/generate/src/monitoring/dashboard.rs describes the fields. `make generate` writes the file for Grafana.
title: Odradek / Operator
description: The state of all resources, the operator's reconciliations, and certificates.
rows:
- title: Overview
  panels:
  - title: Active operators
    description: Pods that hold the Lease of their installation.
    kind: number
    normal: {value: 1, otherwise: red}
    queries:
    - expr: sum(odradek_operator_leader)
  - title: Clusters
    description: Cluster resources in the watched namespaces.
    kind: number
    queries:
    - expr: count(odradek_operator_condition{kind="Cluster",type="Ready"}) or 0 * max(odradek_operator_leader)
  - title: Clusters that are not ready
    description: Clusters that start, change or have a fault.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: count(odradek_operator_condition{kind="Cluster",type="Ready",status!="True"}) or 0 * max(odradek_operator_leader)
  - title: Stalled resources
    description: Resources that wait for a correction by a person.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: count(odradek_operator_condition{type="Stalled",status="True"}) or 0 * max(odradek_operator_leader)
- title: Resources
  panels:
  - title: Clusters
    description: The status of the condition Ready. `odradek status` has the reason.
    kind: table
    queries:
    - expr: max by (namespace, name, status) (odradek_operator_condition{kind="Cluster",type="Ready"})
  - title: Stalled resources
    description: "`kubectl describe` names the field to correct."
    kind: table
    queries:
    - expr: max by (kind, namespace, name) (odradek_operator_condition{type="Stalled",status="True"})
  - title: Certificates
    description: By default the operator renews a certificate 30 days before it expires.
    kind: table
    column: expires in
    unit: s
    queries:
    - expr: sort(max by (namespace, cluster, certificate) (odradek_operator_certificate_expiry_timestamp_seconds) - time())
- title: Balancing
  panels:
  - title: Load of the busiest broker
    description: As a multiple of the mean, with a line at 1 for comparison. A small difference counts as 1, and Clusters with an unknown load are left out.
    queries:
    - legend: "{{namespace}} {{name}}"
      expr: max by (namespace, name) (odradek_operator_load_imbalance) or label_replace(vector(1), "name", "even load", "", "")
- title: Connectors
  panels:
  - title: Running tasks
    description: 0 also for a connector that is paused or stopped, or whose workers do not respond.
    queries:
    - legend: "{{namespace}}/{{name}}"
      expr: max by (namespace, name) (odradek_operator_connector_running_tasks)
  - title: Failures
    description: Failed tasks, plus 1 if the connector itself has failed. `odradek connector describe` has the causes.
    queries:
    - legend: "{{namespace}}/{{name}}"
      expr: max by (namespace, name) (odradek_operator_connector_failures)
- title: Reconciliations
  panels:
  - title: Reconciliations
    description: The operator also reconciles resources that have not changed, at least every 5 minutes.
    unit: ops
    queries:
    - legend: "{{kind}}"
      expr: sum by (kind) (rate(odradek_operator_reconciles_total[$__rate_interval]))
  - title: Errors
    description: Reconciliations that failed. The log of the operator has the reason.
    unit: ops
    queries:
    - legend: "{{kind}}"
      expr: sum by (kind) (rate(odradek_operator_reconcile_errors_total[$__rate_interval]))
  - title: Duration, 99th percentile
    description: A reconciliation mostly waits for the API server and the brokers.
    unit: s
    queries:
    - legend: "{{kind}}"
      expr: histogram_quantile(0.99, sum by (kind, le) (rate(odradek_operator_reconcile_duration_seconds_bucket[$__rate_interval])))
  - title: Writes
    description: Objects that the operator has created, changed or deleted. Steady writes mean that another program changes them back.
    unit: ops
    queries:
    - legend: "{{kind}}"
      expr: sum by (kind) (rate(odradek_operator_writes_total[$__rate_interval]))
  - title: Time since the last success
    description: It also rises for a kind whose last resource was deleted.
    unit: s
    queries:
    - legend: "{{kind}}"
      expr: time() - max by (kind) (odradek_operator_last_success_timestamp_seconds)
