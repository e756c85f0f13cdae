# SPDX-License-Identifier: Apache-2.0
# tools/generate/src/monitoring/dashboard.rs describes the fields. `make generate` writes the file for Grafana.
title: Odradek / Tables
description: The tables of one capture, how far they are behind, and what they have missed.
scope: namespace="$namespace",capture="$capture"
variables:
- {name: namespace, series: odradek_capture_buffered_bytes, label: namespace}
- {name: capture, series: 'odradek_capture_buffered_bytes{namespace="$namespace"}', label: capture}
- {name: topic, series: "odradek_capture_stopped{$scope}", label: topic, all: .+}
rows:
- title: Overview
  panels:
  - title: Tables
    description: Selected tables.
    kind: number
    queries:
    - expr: count(count by (topic) (odradek_capture_stopped{$scope,topic=~"$topic"}))
  - title: Stopped
    description: Tables that need a person. The page Tables of the console gives the reason.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(odradek_capture_stopped{$scope,topic=~"$topic"})
  - title: Waiting
    description: Tables that wait for the brokers, the registry, the store or the catalog.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(odradek_capture_waiting{$scope,topic=~"$topic"})
  - title: Failed maintenance
    description: Tables whose last maintenance has failed.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(odradek_capture_maintenance_failed{$scope,topic=~"$topic"})
  - title: Gaps
    description: How often records were deleted before the capture had read them, since its start.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(odradek_capture_gaps_total{$scope,topic=~"$topic"})
  - title: Divergences
    description: How often a partition has lost records that the capture had read, since its start.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(odradek_capture_divergences_total{$scope,topic=~"$topic"})
- title: Progress
  panels:
  - title: Lag
    description: Offsets that are not in the table yet. The lag grows during each interval, and falls at each commit. The 20 largest.
    queries:
    - legend: "{{topic}}"
      expr: topk(20, max by (topic) (odradek_capture_lag_records{$scope,topic=~"$topic"}))
  - title: Overdue commit
    description: How much longer than its interval a table has had a lag without a commit. The 20 largest.
    unit: s
    queries:
    - legend: "{{topic}}"
      expr: topk(20, max by (topic) (odradek_capture_commit_overdue_seconds{$scope,topic=~"$topic"}))
  - title: Rows
    description: Rows count at their commit. The 20 busiest tables.
    unit: cps
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (rate(odradek_capture_rows_total{$scope,topic=~"$topic"}[$__rate_interval])))
  - title: Bad records
    description: Records that could not be decoded. The 20 tables with the most.
    unit: cps
    queries:
    - legend: "{{topic}}"
      expr: topk(20, sum by (topic) (rate(odradek_capture_bad_records_total{$scope,topic=~"$topic"}[$__rate_interval])))
  - title: Commits
    description: Of all selected tables. An idle table has none.
    unit: ops
    queries:
    - legend: commits
      expr: sum(rate(odradek_capture_commits_total{$scope,topic=~"$topic"}[$__rate_interval]))
  - title: Buffered rows
    description: Memory of the rows that are not in a file yet, for all tables of the capture.
    unit: bytes
    queries:
    - legend: "{{instance}}"
      expr: odradek_capture_buffered_bytes{$scope}
