# SPDX-License-Identifier: Apache-2.0
# tools/generate/src/monitoring/dashboard.rs describes the fields. `make generate` writes the file for Grafana.
title: Odradek / Mirrors
description: The mirrors of one cluster, how far they are behind their sources, and their problems.
scope: namespace="$namespace",odradek_cluster="$cluster"
variables:
- {name: namespace, series: odradek_mirror_paused, label: namespace}
- {name: cluster, series: 'odradek_mirror_paused{namespace="$namespace"}', label: odradek_cluster}
- {name: mirror, series: "odradek_mirror_paused{$scope}", label: mirror, all: .+}
rows:
- title: Overview
  panels:
  - title: Oldest sync point
    description: A failover may lose what the source has committed since then. A mirror without a sync point is not included.
    kind: number
    unit: s
    queries:
    - expr: max(odradek_mirror_sync_point_age_seconds{$scope,mirror=~"$mirror"})
  - title: Paused
    description: Mirrors that do not contact their source.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(odradek_mirror_paused{$scope,mirror=~"$mirror"})
  - title: Read-only topics
    description: Topics that stay read-only until a promotion or a failover.
    kind: number
    queries:
    - expr: sum(odradek_mirror_topics{$scope,mirror=~"$mirror",state=~"Checking|Copying|Mirroring|Promoting|Stopped"})
  - title: Outside of the sync point
    description: Read-only topics that are in their first copy, have failed, or are no longer copied.
    kind: number
    normal: {value: 0, otherwise: orange}
    queries:
    - expr: sum(odradek_mirror_uncovered_topics{$scope,mirror=~"$mirror"})
  - title: Failures
    description: Topics with partitions that have stopped permanently. The page Mirrors of the console gives the reason.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(odradek_mirror_problems{$scope,mirror=~"$mirror",reason=~"SourceChanged|Diverged|MissingMarker|InvalidRecords"})
  - title: Written after the promotion
    description: Promoted topics for which the source has accepted further records, which this cluster lacks.
    kind: number
    normal: {value: 0, otherwise: red}
    queries:
    - expr: sum(odradek_mirror_problems{$scope,mirror=~"$mirror",reason="SourceWrittenAfterPromotion"})
- title: Progress
  panels:
  - title: Age of the sync point
    description: Everything that the source had committed before the sync point is here too.
    unit: s
    queries:
    - legend: "{{mirror}}"
      expr: max by (mirror) (odradek_mirror_sync_point_age_seconds{$scope,mirror=~"$mirror"})
  - title: Lag
    description: Offsets that this cluster lacks, as of the source's last responses. It does not grow while the source is unreachable.
    queries:
    - legend: "{{mirror}}"
      expr: max by (mirror) (odradek_mirror_lag_records{$scope,mirror=~"$mirror"})
  - title: Copied bytes
    description: The batches that the leaders have copied from the source.
    unit: Bps
    queries:
    - legend: "{{mirror}}"
      expr: sum by (mirror) (rate(odradek_mirror_copied_bytes_total{$scope,mirror=~"$mirror"}[$__rate_interval]))
  - title: Skipped offsets
    description: Offsets that the source had deleted before they were copied. This is normal at the start of a topic's first copy.
    unit: cps
    queries:
    - legend: "{{mirror}}"
      expr: sum by (mirror) (rate(odradek_mirror_skipped_offsets_total{$scope,mirror=~"$mirror"}[$__rate_interval]))
  - title: Topics
    description: The topics of the selected mirrors in each state.
    queries:
    - legend: "{{state}}"
      expr: sum by (state) (odradek_mirror_topics{$scope,mirror=~"$mirror"})
  - title: Problems
    description: Topics and mirrors with each problem. The page Mirrors of the console shows the next steps.
    queries:
    - legend: "{{reason}}"
      expr: sum by (reason) (odradek_mirror_problems{$scope,mirror=~"$mirror"})
