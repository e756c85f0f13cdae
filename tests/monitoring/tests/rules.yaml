# SPDX-License-Identifier: Apache-2.0
# Cases for `promtool test rules`, mostly with one sample a minute. Each alert has series that raise it and series that
# do not, and a time at which it does not fire.
rule_files: [../../../charts/odradek-operator/files/rules.yaml]
tests:
- name: partitions stay without a leader
  interval: 1m
  input_series:
  - series: kafka_controller_kafkacontroller_offlinepartitionscount{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_controller_kafkacontroller_offlinepartitionscount{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x0 0x60
  - series: kafka_controller_kafkacontroller_offlinepartitionscount{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekPartitionsOffline, eval_time: 1m, exp_alerts: []}
  - alertname: OdradekPartitionsOffline
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has 2 partitions without a leader.
        runbook_url: docs/guides/alerts.md#odradekpartitionsoffline

- name: partitions stay below min.insync.replicas
  interval: 1m
  input_series:
  - series: kafka_server_replicamanager_underminisrpartitioncount{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_server_replicamanager_underminisrpartitioncount{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x1 0x60
  - series: kafka_server_replicamanager_underminisrpartitioncount{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekPartitionsUnderMinInSync, eval_time: 2m, exp_alerts: []}
  - alertname: OdradekPartitionsUnderMinInSync
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has 2 partitions that refuse writes with acks=all.
        runbook_url: docs/guides/alerts.md#odradekpartitionsundermininsync

- name: no controller, two controllers, or no broker that answers
  interval: 1m
  input_series:
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="none",instance="none-0-0"}
    values: 1 0x9
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="two",instance="two-0-0"}
    values: 1x9
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="two",instance="two-1-0"}
    values: 0 1x9
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="down",instance="down-0-0"}
    values: 1 stale
  - series: up{odradek_cluster="down",instance="down-0-0"}
    values: 1 0x9
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="good",instance="good-0-0"}
    values: 1 stale
  - series: up{odradek_cluster="good",instance="good-0-0"}
    values: 1 0x9
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="good",instance="good-1-0"}
    values: 0 0 1x9
  - series: up{odradek_cluster="good",instance="good-1-0"}
    values: 1x9
  - series: up{instance="another-program"}
    values: 0x9
  alert_rule_test:
  - {alertname: OdradekNoController, eval_time: 1m, exp_alerts: []}
  - alertname: OdradekNoController
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: none}
      exp_annotations:
        summary: Cluster none has 0 active controllers instead of one.
        runbook_url: docs/guides/alerts.md#odradeknocontroller
    - exp_labels: {severity: critical, odradek_cluster: two}
      exp_annotations:
        summary: Cluster two has 2 active controllers instead of one.
        runbook_url: docs/guides/alerts.md#odradeknocontroller
    - exp_labels: {severity: critical, odradek_cluster: down}
      exp_annotations:
        summary: Cluster down has 0 active controllers instead of one.
        runbook_url: docs/guides/alerts.md#odradeknocontroller

- name: an unclean election, also before the first scrape of a process
  interval: 1m
  input_series:
  - series: kafka_controller_controllerstats_uncleanleaderelections_total{odradek_cluster="bad",instance="bad-0-0"}
    values: 0x20 1x40
  - series: process_start_time_seconds{odradek_cluster="bad",instance="bad-0-0"}
    values: 0x60
  - series: kafka_controller_controllerstats_uncleanleaderelections_total{odradek_cluster="restarted",instance="restarted-0-0"}
    values: _x21 1x40
  - series: process_start_time_seconds{odradek_cluster="restarted",instance="restarted-0-0"}
    values: _x21 1230x40
  - series: kafka_controller_controllerstats_uncleanleaderelections_total{odradek_cluster="earlier",instance="earlier-0-0"}
    values: 3x60
  - series: process_start_time_seconds{odradek_cluster="earlier",instance="earlier-0-0"}
    values: -9000x60
  - series: kafka_controller_controllerstats_uncleanleaderelections_total{odradek_cluster="good",instance="good-0-0"}
    values: _x21 0x40
  - series: process_start_time_seconds{odradek_cluster="good",instance="good-0-0"}
    values: _x21 1230x40
  alert_rule_test:
  - {alertname: OdradekRecordsMayBeLost, eval_time: 20m, exp_alerts: []}
  - {alertname: OdradekRecordsMayBeLost, eval_time: 32m, exp_alerts: []}
  - alertname: OdradekRecordsMayBeLost
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has elected leaders that may lack acknowledged records.
        runbook_url: docs/guides/alerts.md#odradekrecordsmaybelost
    - exp_labels: {severity: critical, odradek_cluster: restarted}
      exp_annotations:
        summary: Cluster restarted has elected leaders that may lack acknowledged records.
        runbook_url: docs/guides/alerts.md#odradekrecordsmaybelost

- name: replicas stay offline
  interval: 1m
  input_series:
  - series: kafka_server_replicamanager_offlinereplicacount{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_server_replicamanager_offlinereplicacount{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x0 0x60
  - series: kafka_server_replicamanager_offlinereplicacount{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekReplicaOffline, eval_time: 1m, exp_alerts: []}
  - alertname: OdradekReplicaOffline
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 has 2 offline replicas.
        runbook_url: docs/guides/alerts.md#odradekreplicaoffline

- name: replicas are damaged, even if no scrape sees the repair
  interval: 1m
  input_series:
  - series: odradek_damaged_replicas{odradek_cluster="bad",instance="bad-0-0",state="copying"}
    values: 0x4 1x10 0x100
  - series: odradek_replica_repairs_total{odradek_cluster="bad",instance="bad-1-0"}
    values: 0x4 1x100
  - series: odradek_replica_repairs_total{odradek_cluster="bad",instance="bad-2-0"}
    values: _x5 1x100
  - series: process_start_time_seconds{odradek_cluster="bad",instance="bad-2-0"}
    values: _x5 270x100
  - series: odradek_damaged_replicas{odradek_cluster="good",instance="good-0-0",state="copying"}
    values: 0x100
  - series: odradek_replica_repairs_total{odradek_cluster="good",instance="good-0-0"}
    values: 0x100
  - series: process_start_time_seconds{odradek_cluster="good",instance="good-0-0"}
    values: 0x100
  alert_rule_test:
  - {alertname: OdradekReplicaDamaged, eval_time: 4m, exp_alerts: []}
  - alertname: OdradekReplicaDamaged
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 has a damaged replica, or has repaired one in the last hour.
        runbook_url: docs/guides/alerts.md#odradekreplicadamaged
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-1-0}
      exp_annotations:
        summary: Broker bad-1-0 has a damaged replica, or has repaired one in the last hour.
        runbook_url: docs/guides/alerts.md#odradekreplicadamaged
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-2-0}
      exp_annotations:
        summary: Broker bad-2-0 has a damaged replica, or has repaired one in the last hour.
        runbook_url: docs/guides/alerts.md#odradekreplicadamaged
  - {alertname: OdradekReplicaDamaged, eval_time: 70m, exp_alerts: []}

- name: a repair stays blocked, also through a restart
  interval: 1m
  input_series:
  - series: odradek_damaged_replicas{odradek_cluster="bad",instance="bad-0-0",state="no-intact-copy"}
    values: 0 1x4 stale 0 1x60
  - series: odradek_damaged_replicas{odradek_cluster="bad",instance="bad-1-0",state="waiting"}
    values: 0 2x60
  - series: odradek_damaged_replicas{odradek_cluster="good",instance="good-0-0",state="waiting"}
    values: 0 1x4 0x60
  - series: odradek_damaged_replicas{odradek_cluster="good",instance="good-1-0",state="copying"}
    values: 0 1x60
  alert_rule_test:
  - {alertname: OdradekDamageNotRepaired, eval_time: 10m, exp_alerts: []}
  - alertname: OdradekDamageNotRepaired
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 has damaged replicas that it cannot repair.
        runbook_url: docs/guides/alerts.md#odradekdamagenotrepaired
    - exp_labels: {severity: critical, odradek_cluster: bad, instance: bad-1-0}
      exp_annotations:
        summary: Broker bad-1-0 has damaged replicas that it cannot repair.
        runbook_url: docs/guides/alerts.md#odradekdamagenotrepaired

- name: tasks of replicas make no progress
  interval: 1m
  input_series:
  - series: odradek_stalled_tasks{odradek_cluster="bad",instance="bad-0-0",task="retention"}
    values: 0 2x60
  - series: odradek_stalled_tasks{odradek_cluster="good",instance="good-0-0",task="retention"}
    values: 0 1x5 0x55
  alert_rule_test:
  - {alertname: OdradekTaskStalled, eval_time: 10m, exp_alerts: []}
  - alertname: OdradekTaskStalled
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0, task: retention}
      exp_annotations:
        summary: On broker bad-0-0, the retention of 2 replicas makes no progress.
        runbook_url: docs/guides/alerts.md#odradektaskstalled

- name: replicas refuse a truncation
  interval: 1m
  input_series:
  - series: odradek_replicas_refusing_truncation{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: odradek_replicas_refusing_truncation{odradek_cluster="good",instance="good-0-0"}
    values: 0x60
  alert_rule_test:
  - {alertname: OdradekTruncationRefused, eval_time: 0m, exp_alerts: []}
  - alertname: OdradekTruncationRefused
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 has 2 replicas with committed records that their leaders lack.
        runbook_url: docs/guides/alerts.md#odradektruncationrefused

- name: directories stay set aside
  interval: 1m
  input_series:
  - series: odradek_set_aside_directories{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 20x60
  - series: odradek_set_aside_bytes{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 3145728x60
  - series: odradek_set_aside_directories{odradek_cluster="good",instance="good-0-0"}
    values: 0 1x1 0x60
  - series: odradek_set_aside_bytes{odradek_cluster="good",instance="good-0-0"}
    values: 0 100x1 0x60
  alert_rule_test:
  - {alertname: OdradekDirectoriesSetAside, eval_time: 5m, exp_alerts: []}
  - alertname: OdradekDirectoriesSetAside
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 has set aside directories with 3MiB.
        runbook_url: docs/guides/alerts.md#odradekdirectoriessetaside

- name: brokers are fenced for longer than a restart takes
  interval: 1m
  input_series:
  - series: kafka_controller_kafkacontroller_fencedbrokercount{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_controller_kafkacontroller_fencedbrokercount{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x9 0x60
  - series: kafka_controller_kafkacontroller_fencedbrokercount{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekBrokerFenced, eval_time: 10m, exp_alerts: []}
  - alertname: OdradekBrokerFenced
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has 2 fenced brokers.
        runbook_url: docs/guides/alerts.md#odradekbrokerfenced

- name: replicas do not catch up
  interval: 1m
  input_series:
  - series: kafka_server_replicamanager_underreplicatedpartitions{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_server_replicamanager_underreplicatedpartitions{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x19 0x60
  - series: kafka_server_replicamanager_underreplicatedpartitions{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekUnderReplicated, eval_time: 20m, exp_alerts: []}
  - alertname: OdradekUnderReplicated
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has 2 partitions with replicas that are not in sync.
        runbook_url: docs/guides/alerts.md#odradekunderreplicated

- name: a volume is nearly full, or half full and fills up within a day
  interval: 1m
  input_series:
  - series: odradek_volume_available_bytes{odradek_cluster="full",instance="full-0-0"}
    values: 50x20
  - series: odradek_volume_size_bytes{odradek_cluster="full",instance="full-0-0"}
    values: 1000x20
  - series: odradek_volume_available_bytes{odradek_cluster="filling",instance="filling-0-0"}
    values: 415-1x20
  - series: odradek_volume_size_bytes{odradek_cluster="filling",instance="filling-0-0"}
    values: 1000x20
  - series: odradek_volume_available_bytes{odradek_cluster="steady",instance="steady-0-0"}
    values: 200x20
  - series: odradek_volume_size_bytes{odradek_cluster="steady",instance="steady-0-0"}
    values: 1000x20
  - series: odradek_volume_available_bytes{odradek_cluster="new",instance="new-0-0"}
    values: 990-1x20
  - series: odradek_volume_size_bytes{odradek_cluster="new",instance="new-0-0"}
    values: 1000x20
  - series: odradek_volume_available_inodes{odradek_cluster="wide",instance="wide-0-0"}
    values: 70x20
  - series: odradek_volume_inodes{odradek_cluster="wide",instance="wide-0-0"}
    values: 1000x20
  alert_rule_test:
  - {alertname: OdradekVolumeFull, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekVolumeFull
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: full, instance: full-0-0}
      exp_annotations:
        summary: The volume of broker full-0-0 has 5% left, and is or will soon be full.
        runbook_url: docs/guides/alerts.md#odradekvolumefull
    - exp_labels: {severity: warning, odradek_cluster: wide, instance: wide-0-0}
      exp_annotations:
        summary: The volume of broker wide-0-0 has 7% left, and is or will soon be full.
        runbook_url: docs/guides/alerts.md#odradekvolumefull
    - exp_labels: {severity: warning, odradek_cluster: filling, instance: filling-0-0}
      exp_annotations:
        summary: The volume of broker filling-0-0 has 39.9% left, and is or will soon be full.
        runbook_url: docs/guides/alerts.md#odradekvolumefull

- name: the lag of a group grows, also when no coordinator reports it for 45 s
  interval: 15s
  input_series:
  - series: odradek_consumergroup_lag_seconds{odradek_cluster="bad",instance="bad-0-0",consumergroup="stopped",topic="orders"}
    values: 0+15x46 stale
  - series: odradek_consumergroup_lag_seconds{odradek_cluster="bad",instance="bad-1-0",consumergroup="stopped",topic="orders"}
    values: _x50 750+15x30
  - series: odradek_consumergroup_lag_seconds{odradek_cluster="bad",instance="bad-0-0",consumergroup="catching-up",topic="orders"}
    values: 3000-15x80
  - series: odradek_consumergroup_lag_seconds{odradek_cluster="bad",instance="bad-0-0",consumergroup="small",topic="orders"}
    values: 0+1x80
  alert_rule_test:
  - {alertname: OdradekGroupFallsBehind, eval_time: 15m, exp_alerts: []}
  - alertname: OdradekGroupFallsBehind
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, consumergroup: stopped, topic: orders}
      exp_annotations:
        summary: Group stopped is 16m 0s behind in topic orders, and the lag grows.
        runbook_url: docs/guides/alerts.md#odradekgroupfallsbehind

- name: a job is old, also when another broker begins to report it
  interval: 1m
  input_series:
  - series: odradek_share_oldest_due_age_seconds{odradek_cluster="bad",instance="bad-0-0",group="stopped",topic="jobs"}
    values: 960+60x4 stale
  - series: odradek_share_oldest_due_age_seconds{odradek_cluster="bad",instance="bad-1-0",group="stopped",topic="jobs"}
    values: _x6 1320+60x10
  - series: odradek_share_oldest_due_age_seconds{odradek_cluster="bad",instance="bad-0-0",group="busy",topic="jobs"}
    values: 60x20
  - series: odradek_share_oldest_due_age_seconds{odradek_cluster="bad",instance="bad-0-0",group="busy.redrive",topic="dlq.jobs"}
    values: 9000x20
  alert_rule_test:
  - {alertname: OdradekOldJobs, eval_time: 9m, exp_alerts: []}
  - alertname: OdradekOldJobs
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, group: stopped, topic: jobs}
      exp_annotations:
        summary: Queue stopped has an unfinished job in topic jobs that is 27m 0s old.
        runbook_url: docs/guides/alerts.md#odradekoldjobs

- name: the count of removed jobs rises, and does not just move to another broker
  interval: 1m
  input_series:
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-0-0",group="late",topic="jobs",partition="0"}
    values: 2x70 stale
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-1-0",group="late",topic="jobs",partition="0"}
    values: _x75 7x80
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-0-0",group="new",topic="jobs",partition="0"}
    values: _x75 1x80
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-0-0",group="moved",topic="jobs",partition="0"}
    values: 2x70 stale
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-1-0",group="moved",topic="jobs",partition="0"}
    values: _x75 2x80
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-0-0",group="healthy",topic="jobs",partition="0"}
    values: _x75 0x80
  - series: odradek_share_removed_records{odradek_cluster="bad",instance="bad-0-0",group="late.redrive",topic="dlq.jobs",partition="0"}
    values: 0+1x155
  alert_rule_test:
  - {alertname: OdradekJobsRemoved, eval_time: 70m, exp_alerts: []}
  - alertname: OdradekJobsRemoved
    eval_time: 80m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, group: late, topic: jobs}
      exp_annotations:
        summary: Retention or a trim has removed unfinished jobs of queue late from topic jobs.
        runbook_url: docs/guides/alerts.md#odradekjobsremoved
    - exp_labels: {severity: warning, odradek_cluster: bad, group: new, topic: jobs}
      exp_annotations:
        summary: Retention or a trim has removed unfinished jobs of queue new from topic jobs.
        runbook_url: docs/guides/alerts.md#odradekjobsremoved
  - {alertname: OdradekJobsRemoved, eval_time: 140m, exp_alerts: []}

- name: dead letters are pending, and their writes fail
  interval: 1m
  input_series:
  - series: odradek_share_pending_dead_letters{odradek_cluster="bad",instance="bad-0-0",group="stuck",topic="jobs"}
    values: 3x20
  - series: odradek_share_pending_dead_letters{odradek_cluster="bad",instance="bad-0-0",group="other",topic="jobs"}
    values: 0x20
  - series: odradek_share_dead_letter_failures_total{odradek_cluster="bad",instance="bad-1-0"}
    values: 0+2x20
  - series: odradek_share_pending_dead_letters{odradek_cluster="good",instance="good-0-0",group="busy",topic="jobs"}
    values: 3x20
  - series: odradek_share_dead_letter_failures_total{odradek_cluster="good",instance="good-0-0"}
    values: 5x20
  alert_rule_test:
  - {alertname: OdradekDeadLettersNotWritten, eval_time: 9m, exp_alerts: []}
  - alertname: OdradekDeadLettersNotWritten
    eval_time: 12m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, group: stuck, topic: jobs}
      exp_annotations:
        summary: Queue stuck cannot write the dead letters of topic jobs.
        runbook_url: docs/guides/alerts.md#odradekdeadlettersnotwritten

- name: more than one in a hundred Produce requests is slow
  interval: 1m
  input_series:
  - series: odradek_request_seconds_bucket{odradek_cluster="bad",instance="bad-0-0",request="Produce",le="1.0"}
    values: 0+980x20
  - series: odradek_request_seconds_bucket{odradek_cluster="bad",instance="bad-0-0",request="Produce",le="5.0"}
    values: 0+1000x20
  - series: odradek_request_seconds_bucket{odradek_cluster="bad",instance="bad-0-0",request="Produce",le="+Inf"}
    values: 0+1000x20
  - series: odradek_request_seconds_bucket{odradek_cluster="good",instance="good-0-0",request="Produce",le="1.0"}
    values: 0+995x20
  - series: odradek_request_seconds_bucket{odradek_cluster="good",instance="good-0-0",request="Produce",le="5.0"}
    values: 0+1000x20
  - series: odradek_request_seconds_bucket{odradek_cluster="good",instance="good-0-0",request="Produce",le="+Inf"}
    values: 0+1000x20
  - series: odradek_request_seconds_bucket{odradek_cluster="good",instance="good-0-0",request="Metadata",le="1.0"}
    values: 0+0x20
  - series: odradek_request_seconds_bucket{odradek_cluster="good",instance="good-0-0",request="Metadata",le="5.0"}
    values: 0+1000x20
  - series: odradek_request_seconds_bucket{odradek_cluster="good",instance="good-0-0",request="Metadata",le="+Inf"}
    values: 0+1000x20
  alert_rule_test:
  - {alertname: OdradekSlowProduce, eval_time: 10m, exp_alerts: []}
  - alertname: OdradekSlowProduce
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: One in a hundred Produce requests to cluster bad takes longer than a second.
        runbook_url: docs/guides/alerts.md#odradekslowproduce

- name: transactions do not end
  interval: 1m
  input_series:
  - series: kafka_server_replicamanager_partitionswithlatetransactionscount{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_server_replicamanager_partitionswithlatetransactionscount{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x4 0x60
  - series: kafka_server_replicamanager_partitionswithlatetransactionscount{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekLateTransactions, eval_time: 5m, exp_alerts: []}
  - alertname: OdradekLateTransactions
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has 2 partitions with a transaction that does not end.
        runbook_url: docs/guides/alerts.md#odradeklatetransactions

- name: the memory for requests stays exhausted
  interval: 1m
  input_series:
  - series: odradek_request_budget_used_bytes{odradek_cluster="bad",instance="bad-0-0"}
    values: 95x20
  - series: odradek_request_budget_bytes{odradek_cluster="bad",instance="bad-0-0"}
    values: 100x20
  - series: odradek_request_budget_used_bytes{odradek_cluster="good",instance="good-0-0"}
    values: 85x20
  - series: odradek_request_budget_bytes{odradek_cluster="good",instance="good-0-0"}
    values: 100x20
  alert_rule_test:
  - {alertname: OdradekRequestMemory, eval_time: 9m, exp_alerts: []}
  - alertname: OdradekRequestMemory
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 has no memory for more requests, and slows down its clients.
        runbook_url: docs/guides/alerts.md#odradekrequestmemory

- name: logs cannot be compacted
  interval: 1m
  input_series:
  - series: kafka_log_logcleanermanager_uncleanable_partitions_count{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 2x60
  - series: kafka_log_logcleanermanager_uncleanable_partitions_count{odradek_cluster="good",instance="good-0-0"}
    values: 0 2x29 0x60
  - series: kafka_log_logcleanermanager_uncleanable_partitions_count{instance="apache-kafka"}
    values: 2x60
  alert_rule_test:
  - {alertname: OdradekCompactionFails, eval_time: 30m, exp_alerts: []}
  - alertname: OdradekCompactionFails
    eval_time: 31m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 cannot compact 2 logs.
        runbook_url: docs/guides/alerts.md#odradekcompactionfails

- name: certificates expire in 13 days, others in 15
  interval: 1m
  input_series:
  - series: odradek_certificate_expiry_timestamp_seconds{odradek_cluster="bad",instance="bad-0-0",listener="tls"}
    values: 1123200x60
  - series: odradek_certificate_expiry_timestamp_seconds{odradek_cluster="good",instance="good-0-0",listener="tls"}
    values: 1296000x60
  - series: odradek_operator_certificate_expiry_timestamp_seconds{namespace="shop",cluster="bad",certificate="cluster-ca",instance="a"}
    values: 1123200x60
  - series: odradek_operator_certificate_expiry_timestamp_seconds{namespace="shop",cluster="good",certificate="cluster-ca",instance="a"}
    values: 1296000x60
  alert_rule_test:
  - {alertname: OdradekCertificateExpires, eval_time: 59m, exp_alerts: []}
  - alertname: OdradekCertificateExpires
    eval_time: 60m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0, listener: tls}
      exp_annotations:
        summary: The certificate tls of bad-0-0 expires within 14 days.
        runbook_url: docs/guides/alerts.md#odradekcertificateexpires
    - exp_labels: {severity: warning, namespace: shop, cluster: bad, certificate: cluster-ca}
      exp_annotations:
        summary: The certificate cluster-ca of bad expires within 14 days.
        runbook_url: docs/guides/alerts.md#odradekcertificateexpires

- name: one audit log is blocked, and another loses events
  interval: 1m
  input_series:
  - series: odradek_audit_output_blocked{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 1x5
  - series: odradek_audit_lost_events_total{odradek_cluster="bad",instance="bad-1-0"}
    values: 0 7x5
  - series: odradek_audit_output_blocked{odradek_cluster="good",instance="good-0-0"}
    values: 0x6
  - series: odradek_audit_lost_events_total{odradek_cluster="good",instance="good-0-0"}
    values: 7x6
  alert_rule_test:
  - {alertname: OdradekAuditLogIncomplete, eval_time: 1m, exp_alerts: []}
  - alertname: OdradekAuditLogIncomplete
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 cannot write all events of its audit log.
        runbook_url: docs/guides/alerts.md#odradekauditlogincomplete
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-1-0}
      exp_annotations:
        summary: Broker bad-1-0 cannot write all events of its audit log.
        runbook_url: docs/guides/alerts.md#odradekauditlogincomplete

- name: the Lease is not repaired
  interval: 1m
  input_series:
  - series: odradek_lease_lost{odradek_cluster="bad",instance="bad-0-0"}
    values: 0 1x60
  - series: odradek_lease_lost{odradek_cluster="good",instance="good-0-0"}
    values: 0 1x4 0x60
  alert_rule_test:
  - {alertname: OdradekLeaseLost, eval_time: 5m, exp_alerts: []}
  - alertname: OdradekLeaseLost
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad, instance: bad-0-0}
      exp_annotations:
        summary: Broker bad-0-0 finds the controller Lease missing, replaced or rolled back.
        runbook_url: docs/guides/alerts.md#odradekleaselost

- name: a resource stays stalled, also with another pod of the operator
  interval: 1m
  input_series:
  - series: odradek_operator_condition{kind="Topic",namespace="shop",name="bad",type="Stalled",status="True",instance="a"}
    values: 1x7 stale
  - series: odradek_operator_condition{kind="Topic",namespace="shop",name="bad",type="Stalled",status="True",instance="b"}
    values: _x8 1x20
  - series: odradek_operator_condition{kind="Topic",namespace="shop",name="good",type="Stalled",status="False",instance="a"}
    values: 1x20
  - series: odradek_operator_condition{kind="Cluster",namespace="shop",name="good",type="Ready",status="True",instance="a"}
    values: 1x20
  alert_rule_test:
  - {alertname: OdradekResourceStalled, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekResourceStalled
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, kind: Topic, namespace: shop, name: bad}
      exp_annotations:
        summary: Topic bad in namespace shop waits for a correction.
        runbook_url: docs/guides/alerts.md#odradekresourcestalled

- name: a task fails again after each restart, and a restart repairs another one
  interval: 1m
  input_series:
  - series: odradek_operator_connector_failures{namespace="shop",name="bad",connect="etl"}
    values: 1 0 1 1 0 1 0x5
  - series: odradek_operator_connector_failures{namespace="shop",name="good",connect="etl"}
    values: 1 1 0x9
  alert_rule_test:
  - {alertname: OdradekConnectorFailed, eval_time: 4m, exp_alerts: []}
  - alertname: OdradekConnectorFailed
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, name: bad}
      exp_annotations:
        summary: Connector bad in namespace shop, or one of its tasks, keeps failing.
        runbook_url: docs/guides/alerts.md#odradekconnectorfailed
  - {alertname: OdradekConnectorFailed, eval_time: 8m, exp_alerts: []}

- name: the workers of a connector do not respond, and a Cluster rolls
  interval: 1m
  input_series:
  - {series: 'odradek_operator_condition{kind="Connector",namespace="shop",name="bad",type="Reconciling",status="True"}', values: 1x20}
  - {series: 'odradek_operator_condition{kind="Cluster",namespace="shop",name="good",type="Reconciling",status="True"}', values: 1x20}
  alert_rule_test:
  - {alertname: OdradekConnectNotReady, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekConnectNotReady
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, kind: Connector, namespace: shop, name: bad}
      exp_annotations:
        summary: Connector bad in namespace shop does not become ready.
        runbook_url: docs/guides/alerts.md#odradekconnectnotready

- name: one Capture has no pod, and another one is ready
  interval: 1m
  input_series:
  - {series: 'odradek_operator_condition{kind="Capture",namespace="shop",name="bad",type="Reconciling",status="True"}', values: 1x20}
  - {series: 'odradek_operator_condition{kind="Capture",namespace="shop",name="good",type="Reconciling",status="False"}', values: 1x20}
  alert_rule_test:
  - {alertname: OdradekCaptureNotReady, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekCaptureNotReady
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, name: bad}
      exp_annotations:
        summary: Capture bad in namespace shop does not become ready.
        runbook_url: docs/guides/alerts.md#odradekcapturenotready

- name: Topics fail, Clusters are reconciled, and the last User was deleted
  interval: 1m
  input_series:
  - series: odradek_operator_leader
    values: 1x60
  - series: odradek_operator_last_success_timestamp_seconds{kind="Topic"}
    values: 0x60
  - series: odradek_operator_condition{kind="Topic",namespace="shop",name="bad",type="Stalled",status="False",instance="a"}
    values: 1x60
  - series: odradek_operator_last_success_timestamp_seconds{kind="Cluster"}
    values: 0+60x60
  - series: odradek_operator_condition{kind="Cluster",namespace="shop",name="good",type="Stalled",status="False",instance="a"}
    values: 1x60
  - series: odradek_operator_last_success_timestamp_seconds{kind="User"}
    values: 0x60
  alert_rule_test:
  - {alertname: OdradekOperatorStopped, eval_time: 35m, exp_alerts: []}
  - alertname: OdradekOperatorStopped
    eval_time: 36m
    exp_alerts:
    - exp_labels: {severity: warning, kind: Topic}
      exp_annotations:
        summary: The operator has reconciled no Topic for 30 minutes.
        runbook_url: docs/guides/alerts.md#odradekoperatorstopped

- name: Topics have never succeeded, Clusters fail only now and then, and the errors of Users have ended
  interval: 1m
  input_series:
  - series: odradek_operator_leader
    values: 1x60
  - series: odradek_operator_reconcile_errors_total{kind="Topic",instance="a"}
    values: 1+1x60
  - series: odradek_operator_reconcile_errors_total{kind="Cluster",instance="a"}
    values: 1+1x60
  - series: odradek_operator_last_success_timestamp_seconds{kind="Cluster",instance="a"}
    values: 0+60x60
  - series: odradek_operator_reconcile_errors_total{kind="User",instance="a"}
    values: 1 2x60
  alert_rule_test:
  - {alertname: OdradekOperatorStopped, eval_time: 34m, exp_alerts: []}
  - alertname: OdradekOperatorStopped
    eval_time: 36m
    exp_alerts:
    - exp_labels: {severity: warning, kind: Topic}
      exp_annotations:
        summary: The operator has reconciled no Topic for 30 minutes.
        runbook_url: docs/guides/alerts.md#odradekoperatorstopped

- name: the operator is gone
  interval: 1m
  input_series:
  - series: odradek_operator_leader
    values: 1 stale
  alert_rule_test:
  - {alertname: OdradekOperatorStopped, eval_time: 34m, exp_alerts: []}
  - alertname: OdradekOperatorStopped
    eval_time: 36m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: The operator has reconciled no resource for 30 minutes.
        runbook_url: docs/guides/alerts.md#odradekoperatorstopped

- name: there has never been an operator
  interval: 1m
  input_series:
  - series: kafka_controller_kafkacontroller_activecontrollercount{odradek_cluster="good",instance="good-0-0"}
    values: 1x60
  alert_rule_test:
  - {alertname: OdradekOperatorStopped, eval_time: 60m, exp_alerts: []}

- name: schema registries that change their leader, have none, have lost their topic, and are down
  interval: 1m
  input_series:
  - series: odradek_registry_leader{odradek_cluster="good",instance="a"}
    values: 1 1 0x20
  - series: odradek_registry_store_failed{odradek_cluster="good",instance="a"}
    values: 0x20
  - series: odradek_registry_leader{odradek_cluster="good",instance="b"}
    values: 0 0 0 0 1x20
  - series: odradek_registry_store_failed{odradek_cluster="good",instance="b"}
    values: 0x20
  - series: odradek_registry_leader{odradek_cluster="leaderless",instance="a"}
    values: 0x20
  - series: odradek_registry_store_failed{odradek_cluster="leaderless",instance="a"}
    values: 0x20
  - series: odradek_registry_leader{odradek_cluster="failed",instance="a"}
    values: 1x20
  - series: odradek_registry_store_failed{odradek_cluster="failed",instance="a"}
    values: 1x20
  - series: up{odradek_cluster="down",container="schema-registry"}
    values: 0x20
  - series: up{odradek_cluster="without",container="console"}
    values: 1x20
  - series: odradek_operator_condition{name="down",type="SchemaRegistryReady",status="False"}
    values: 1x20
  - series: odradek_operator_condition{name="good",type="SchemaRegistryReady",status="True"}
    values: 1x20
  alert_rule_test:
  - {alertname: OdradekSchemaRegistryCannotWrite, eval_time: 4m, exp_alerts: []}
  - alertname: OdradekSchemaRegistryCannotWrite
    eval_time: 8m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: down}
      exp_annotations:
        summary: No instance of the schema registry of cluster down can register schemas.
        runbook_url: docs/guides/alerts.md#odradekschemaregistrycannotwrite
    - exp_labels: {severity: critical, odradek_cluster: failed}
      exp_annotations:
        summary: No instance of the schema registry of cluster failed can register schemas.
        runbook_url: docs/guides/alerts.md#odradekschemaregistrycannotwrite
    - exp_labels: {severity: critical, odradek_cluster: leaderless}
      exp_annotations:
        summary: No instance of the schema registry of cluster leaderless can register schemas.
        runbook_url: docs/guides/alerts.md#odradekschemaregistrycannotwrite
  - {alertname: OdradekSchemaRegistryNotReady, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekSchemaRegistryNotReady
    eval_time: 18m
    exp_alerts:
    - exp_labels: {severity: warning, name: down}
      exp_annotations:
        summary: Not all instances of the schema registry of Cluster down run with its spec.
        runbook_url: docs/guides/alerts.md#odradekschemaregistrynotready

- name: a collector that is down, and one that rejects some client metrics
  interval: 1m
  input_series:
  - series: odradek_client_metrics_dropped_points_total{odradek_cluster="bad",reason="export_failed"}
    values: 0+50x30
  - series: odradek_client_metrics_forwarded_points_total{odradek_cluster="bad"}
    values: 9x30
  - series: odradek_client_metrics_dropped_points_total{odradek_cluster="good",reason="export_failed"}
    values: 0+50x30
  - series: odradek_client_metrics_forwarded_points_total{odradek_cluster="good"}
    values: 0+50x30
  alert_rule_test:
  - {alertname: OdradekClientMetricsNotForwarded, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekClientMetricsNotForwarded
    eval_time: 20m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Brokers of cluster bad cannot forward the metrics of clients.
        runbook_url: docs/guides/alerts.md#odradekclientmetricsnotforwarded

- name: REST proxies with mistakes of callers, with a short outage, with lasting errors, and without pods
  interval: 1m
  input_series:
  - series: odradek_rest_proxy_http_requests_total{odradek_cluster="good",code="404"}
    values: 0+100x20
  - series: odradek_rest_proxy_http_requests_total{odradek_cluster="good",code="503"}
    values: 0+1x20
  - series: odradek_rest_proxy_http_requests_total{odradek_cluster="short",code="200"}
    values: 0+100x20
  - series: odradek_rest_proxy_http_requests_total{odradek_cluster="short",code="503"}
    values: 0 0 500x18
  - series: odradek_rest_proxy_http_requests_total{odradek_cluster="bad",code="200"}
    values: 0+100x20
  - series: odradek_rest_proxy_http_requests_total{odradek_cluster="bad",code="503"}
    values: 0+10x20
  - series: odradek_operator_condition{name="down",type="RestProxyReady",status="False"}
    values: 1x20
  - series: odradek_operator_condition{name="good",type="RestProxyReady",status="True"}
    values: 1x20
  alert_rule_test:
  - {alertname: OdradekRestProxyErrors, eval_time: 5m, exp_alerts: []}
  - alertname: OdradekRestProxyErrors
    eval_time: 18m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: The REST proxy of cluster bad fails more than 5 % of its requests.
        runbook_url: docs/guides/alerts.md#odradekrestproxyerrors
  - {alertname: OdradekRestProxyNotReady, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekRestProxyNotReady
    eval_time: 18m
    exp_alerts:
    - exp_labels: {severity: warning, name: down}
      exp_annotations:
        summary: Not all instances of the REST proxy of Cluster down run with its spec.
        runbook_url: docs/guides/alerts.md#odradekrestproxynotready

- name: a volume stays at its maximum, and another one grows within minutes
  interval: 1m
  input_series:
  - {series: 'odradek_operator_condition{name="bad",type="AutoGrowReady",status="False"}', values: 1x10}
  - {series: 'odradek_operator_condition{name="good",type="AutoGrowReady",status="False"}', values: 1x3 stale}
  alert_rule_test:
  - {alertname: OdradekVolumeCannotGrow, eval_time: 4m, exp_alerts: []}
  - alertname: OdradekVolumeCannotGrow
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, name: bad}
      exp_annotations:
        summary: A volume of Cluster bad needs more space, and has reached maxSize or does not grow.
        runbook_url: docs/guides/alerts.md#odradekvolumecannotgrow

- name: the object store fails for one broker, or only briefly
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_store_up{odradek_cluster="bad",instance="bad-0-0"}', values: 1 0x20}
  - {series: 'odradek_tiered_store_up{odradek_cluster="bad",instance="bad-1-0"}', values: 1x20}
  - {series: 'odradek_tiered_store_up{odradek_cluster="good",instance="good-0-0"}', values: 1x3 0x2 1x20}
  alert_rule_test:
  - {alertname: OdradekObjectStoreDown, eval_time: 5m, exp_alerts: []}
  - alertname: OdradekObjectStoreDown
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Brokers of cluster bad cannot use the object store.
        runbook_url: docs/guides/alerts.md#odradekobjectstoredown

- name: uploads are overdue, frequent, or delayed on purpose
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_pending_age_seconds{odradek_cluster="bad",instance="bad-0-0",topic="t"}', values: 0+60x60}
  - {series: 'odradek_tiered_overdue_partitions{odradek_cluster="bad",instance="bad-0-0"}', values: 1x60}
  - {series: 'odradek_tiered_pending_age_seconds{odradek_cluster="busy",instance="busy-0-0",topic="t"}', values: 900x60}
  - {series: 'odradek_tiered_overdue_partitions{odradek_cluster="busy",instance="busy-0-0"}', values: 5x60}
  - {series: 'odradek_tiered_pending_age_seconds{odradek_cluster="delayed",instance="delayed-0-0",topic="t"}', values: 0+60x60}
  - {series: 'odradek_tiered_overdue_partitions{odradek_cluster="delayed",instance="delayed-0-0"}', values: 0x60}
  alert_rule_test:
  - {alertname: OdradekUploadsLate, eval_time: 45m, exp_alerts: []}
  - alertname: OdradekUploadsLate
    eval_time: 46m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has records that have waited more than 30 minutes for their upload.
        runbook_url: docs/guides/alerts.md#odradekuploadslate

- name: a backup is behind, or only has a long interval
  interval: 1m
  input_series:
  - {series: 'odradek_backup_recovery_point_age_seconds{odradek_cluster="bad",instance="bad-0-0"}', values: 0+60x30 60x5}
  - {series: 'odradek_backup_interval_seconds{odradek_cluster="bad",instance="bad-0-0"}', values: 300x36}
  - {series: 'odradek_backup_recovery_point_age_seconds{odradek_cluster="good",instance="good-0-0"}', values: 0+60x36}
  - {series: 'odradek_backup_interval_seconds{odradek_cluster="good",instance="good-0-0"}', values: 3600x36}
  alert_rule_test:
  - {alertname: OdradekBackupBehind, eval_time: 24m, exp_alerts: []}
  - {alertname: OdradekBackupBehind, eval_time: 33m, exp_alerts: []}
  - alertname: OdradekBackupBehind
    eval_time: 28m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: The backup of cluster bad is more than three intervals behind.
        runbook_url: docs/guides/alerts.md#odradekbackupbehind

- name: a bucket conflict lasts until an adoption
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_bucket_conflict{odradek_cluster="bad",instance="bad-0-0"}', values: 0 1x3 0x5}
  - {series: 'odradek_tiered_bucket_conflict{odradek_cluster="bad",instance="bad-1-0"}', values: 0 1x3 0x5}
  - {series: 'odradek_tiered_bucket_conflict{odradek_cluster="good",instance="good-0-0"}', values: 0x10}
  alert_rule_test:
  - {alertname: OdradekBucketConflict, eval_time: 0m, exp_alerts: []}
  - {alertname: OdradekBucketConflict, eval_time: 6m, exp_alerts: []}
  - alertname: OdradekBucketConflict
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has stopped its uploads, because the bucket may be newer than its metadata.
        runbook_url: docs/guides/alerts.md#odradekbucketconflict

- name: a partition stays blocked under two leaders, or only until a handover
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_blocked_partitions{odradek_cluster="bad",instance="bad-0-0"}', values: 1x4 0x20}
  - {series: 'odradek_tiered_blocked_partitions{odradek_cluster="bad",instance="bad-1-0"}', values: 0x4 1x20}
  - {series: 'odradek_tiered_blocked_partitions{odradek_cluster="good",instance="good-0-0"}', values: 0x8 1x2 0x20}
  alert_rule_test:
  - {alertname: OdradekTieredPartitionsBlocked, eval_time: 9m, exp_alerts: []}
  - alertname: OdradekTieredPartitionsBlocked
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has tiered partitions whose leader lacks records or waits for the bucket.
        runbook_url: docs/guides/alerts.md#odradektieredpartitionsblocked

- name: a gap is uploaded, even before the first scrape
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_gaps_total{odradek_cluster="bad",instance="bad-0-0"}', values: 0x4 1x90}
  - {series: 'odradek_tiered_gaps_total{odradek_cluster="good",instance="good-0-0"}', values: 3x95}
  - {series: 'process_start_time_seconds{odradek_cluster="good",instance="good-0-0"}', values: -9000x95}
  - {series: 'odradek_tiered_gaps_total{odradek_cluster="new",instance="new-0-0"}', values: _x5 1x90}
  - {series: 'process_start_time_seconds{odradek_cluster="new",instance="new-0-0"}', values: _x5 290x90}
  alert_rule_test:
  - {alertname: OdradekTieredRecordsLost, eval_time: 4m, exp_alerts: []}
  - {alertname: OdradekTieredRecordsLost, eval_time: 70m, exp_alerts: []}
  - alertname: OdradekTieredRecordsLost
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has left a gap in a tiered partition, because no available replica had the records.
        runbook_url: docs/guides/alerts.md#odradektieredrecordslost
    - exp_labels: {severity: critical, odradek_cluster: new}
      exp_annotations:
        summary: Cluster new has left a gap in a tiered partition, because no available replica had the records.
        runbook_url: docs/guides/alerts.md#odradektieredrecordslost

- name: an object cannot be read, even before the first scrape
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_unreadable_objects_total{odradek_cluster="bad",instance="bad-0-0"}', values: 0x4 1x90}
  - {series: 'odradek_tiered_unreadable_objects_total{odradek_cluster="good",instance="good-0-0"}', values: 3x95}
  - {series: 'process_start_time_seconds{odradek_cluster="good",instance="good-0-0"}', values: -9000x95}
  - {series: 'odradek_tiered_unreadable_objects_total{odradek_cluster="new",instance="new-0-0"}', values: _x5 1x90}
  - {series: 'process_start_time_seconds{odradek_cluster="new",instance="new-0-0"}', values: _x5 290x90}
  alert_rule_test:
  - {alertname: OdradekObjectUnreadable, eval_time: 4m, exp_alerts: []}
  - {alertname: OdradekObjectUnreadable, eval_time: 70m, exp_alerts: []}
  - alertname: OdradekObjectUnreadable
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has found a missing, damaged or refused object in its bucket.
        runbook_url: docs/guides/alerts.md#odradekobjectunreadable
    - exp_labels: {severity: critical, odradek_cluster: new}
      exp_annotations:
        summary: Cluster new has found a missing, damaged or refused object in its bucket.
        runbook_url: docs/guides/alerts.md#odradekobjectunreadable

- name: snapshots of the metadata stop
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_snapshot_age_seconds{odradek_cluster="bad",instance="bad-0-0"}', values: 0+60x60}
  - {series: 'odradek_tiered_snapshot_age_seconds{odradek_cluster="good",instance="good-0-0"}', values: 300x60}
  alert_rule_test:
  - {alertname: OdradekMetadataSnapshotOld, eval_time: 35m, exp_alerts: []}
  - alertname: OdradekMetadataSnapshotOld
    eval_time: 36m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad has uploaded no snapshot of its metadata for 30 minutes.
        runbook_url: docs/guides/alerts.md#odradekmetadatasnapshotold

- name: two rounds of deletions fail
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_deletion_failed{odradek_cluster="bad",instance="bad-0-0"}', values: 0 1x90}
  - {series: 'odradek_tiered_deletion_failed{odradek_cluster="good",instance="good-0-0"}', values: 0 1x62 0x27}
  alert_rule_test:
  - {alertname: OdradekBucketDeletionFails, eval_time: 75m, exp_alerts: []}
  - alertname: OdradekBucketDeletionFails
    eval_time: 76m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: Cluster bad cannot delete expired objects from its bucket.
        runbook_url: docs/guides/alerts.md#odradekbucketdeletionfails

- name: objects are kept
  interval: 1m
  input_series:
  - {series: 'odradek_tiered_kept_objects{odradek_cluster="bad",instance="bad-0-0"}', values: 0 2x20}
  - {series: 'odradek_tiered_kept_objects{odradek_cluster="good",instance="good-0-0"}', values: 0x20}
  alert_rule_test:
  - {alertname: OdradekObjectsKept, eval_time: 15m, exp_alerts: []}
  - alertname: OdradekObjectsKept
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: bad}
      exp_annotations:
        summary: The bucket of cluster bad contains unused objects that may be the only copy of their records.
        runbook_url: docs/guides/alerts.md#odradekobjectskept

- name: a volume finds no target, and another one is being relieved
  interval: 1m
  input_series:
  - {series: 'odradek_operator_condition{name="bad",type="Balanced",status="False",reason="NoSpace"}', values: 1x20}
  - {series: 'odradek_operator_condition{name="good",type="Balanced",status="False"}', values: 1x20}
  alert_rule_test:
  - {alertname: OdradekVolumeCannotBeRelieved, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekVolumeCannotBeRelieved
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, name: bad}
      exp_annotations:
        summary: A volume of Cluster bad fills, and no other broker can take its replicas.
        runbook_url: docs/guides/alerts.md#odradekvolumecannotberelieved

- name: the load stays uneven across a rollout, or is balanced within two hours, or becomes unknown
  interval: 1m
  input_series:
  - {series: 'odradek_operator_load_imbalance{name="bad"}', values: 1.6x89 stale _x29 1.6x60}
  - {series: 'odradek_operator_load_imbalance{name="paused"}', values: 1.6x89 stale}
  - {series: 'odradek_operator_load_imbalance{name="good"}', values: 2x119 1.1x60}
  alert_rule_test:
  - {alertname: OdradekLoadUneven, eval_time: 179m, exp_alerts: []}
  - alertname: OdradekLoadUneven
    eval_time: 3h
    exp_alerts:
    - exp_labels: {severity: warning, name: bad}
      exp_annotations:
        summary: A broker of Cluster bad stays above 1.5 times the mean load.
        runbook_url: docs/guides/alerts.md#odradekloaduneven

- name: a capture keeps restarting, and another one restarts once
  interval: 1m
  input_series:
  - {series: 'up{namespace="shop",container="capture",capture="bad"}', values: 0x4 1 0x10}
  - {series: 'up{namespace="shop",container="capture",capture="good"}', values: 1x4 0x2 1x8}
  alert_rule_test:
  - {alertname: OdradekCaptureDown, eval_time: 4m, exp_alerts: []}
  - alertname: OdradekCaptureDown
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, capture: bad}
      exp_annotations:
        summary: Capture bad in namespace shop does not run, or keeps restarting.
        runbook_url: docs/guides/alerts.md#odradekcapturedown
  - alertname: OdradekCaptureDown
    eval_time: 9m
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, capture: bad}
      exp_annotations:
        summary: Capture bad in namespace shop does not run, or keeps restarting.
        runbook_url: docs/guides/alerts.md#odradekcapturedown

- name: tables stop or wait for long, or only for a moment
  interval: 1m
  input_series:
  - {series: 'odradek_capture_stopped{capture="lake",topic="bad",instance="a"}', values: 1x2 stale}
  - {series: 'odradek_capture_stopped{capture="lake",topic="bad",instance="b"}', values: _x3 0 1x20}
  - {series: 'odradek_capture_stopped{capture="lake",topic="good"}', values: 1x1 0x20}
  - {series: 'odradek_capture_waiting{capture="lake",topic="bad"}', values: 1x7 0 1x10}
  - {series: 'odradek_capture_waiting{capture="lake",topic="good"}', values: 1x9 0x10}
  alert_rule_test:
  - {alertname: OdradekTableStopped, eval_time: 4m, exp_alerts: []}
  - alertname: OdradekTableStopped
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, capture: lake, topic: bad}
      exp_annotations:
        summary: Capture lake has stopped the table of topic bad.
        runbook_url: docs/guides/alerts.md#odradektablestopped
  - {alertname: OdradekTableWaiting, eval_time: 14m, exp_alerts: []}
  - alertname: OdradekTableWaiting
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, capture: lake, topic: bad}
      exp_annotations:
        summary: The table of topic bad in capture lake waits for something that is unavailable.
        runbook_url: docs/guides/alerts.md#odradektablewaiting

- name: a commit is overdue without a known cause, with one, or only briefly
  interval: 1m
  input_series:
  - {series: 'odradek_capture_commit_overdue_seconds{capture="lake",topic="bad"}', values: 0+60x30}
  - {series: 'odradek_capture_commit_overdue_seconds{capture="lake",topic="waiting"}', values: 0+60x30}
  - {series: 'odradek_capture_commit_overdue_seconds{capture="lake",topic="good"}', values: 0+60x17 0x12}
  - {series: 'odradek_capture_stopped{capture="lake",topic="bad"}', values: 0x30}
  - {series: 'odradek_capture_waiting{capture="lake",topic="bad"}', values: 0x30}
  - {series: 'odradek_capture_stopped{capture="lake",topic="waiting"}', values: 0x30}
  - {series: 'odradek_capture_waiting{capture="lake",topic="waiting"}', values: 1x30}
  alert_rule_test:
  - {alertname: OdradekTableCommitOverdue, eval_time: 20m, exp_alerts: []}
  - alertname: OdradekTableCommitOverdue
    eval_time: 21m
    exp_alerts:
    - exp_labels: {severity: warning, capture: lake, topic: bad}
      exp_annotations:
        summary: The table of topic bad in capture lake has a lag, and its commit is overdue.
        runbook_url: docs/guides/alerts.md#odradektablecommitoverdue

- name: a gap is found before the first scrape, and the capture restarts soon after
  interval: 1m
  input_series:
  - {series: 'odradek_capture_last_gap_timestamp_seconds{capture="lake",topic="bad",instance="a"}', values: _x120 7190x1 stale}
  - {series: 'odradek_capture_last_gap_timestamp_seconds{capture="lake",topic="bad",instance="b"}', values: _x123 0x70}
  - {series: 'odradek_capture_last_gap_timestamp_seconds{capture="lake",topic="good"}', values: 0x190}
  alert_rule_test:
  - {alertname: OdradekTableGap, eval_time: 119m, exp_alerts: []}
  - alertname: OdradekTableGap
    eval_time: 2h
    exp_alerts:
    - exp_labels: {severity: critical, capture: lake, topic: bad}
      exp_annotations:
        summary: Records of topic bad were deleted before capture lake had read them.
        runbook_url: docs/guides/alerts.md#odradektablegap
  - alertname: OdradekTableGap
    eval_time: 179m
    exp_alerts:
    - exp_labels: {severity: critical, capture: lake, topic: bad}
      exp_annotations:
        summary: Records of topic bad were deleted before capture lake had read them.
        runbook_url: docs/guides/alerts.md#odradektablegap
  - {alertname: OdradekTableGap, eval_time: 3h, exp_alerts: []}

- name: a divergence and a bad record are found hours before their commit
  interval: 1m
  input_series:
  - {series: 'odradek_capture_last_divergence_timestamp_seconds{capture="lake",topic="bad"}', values: 0x119 7200+60x180 18000x70}
  - {series: 'odradek_capture_last_divergence_timestamp_seconds{capture="lake",topic="good"}', values: 0x370}
  - {series: 'odradek_capture_last_bad_record_timestamp_seconds{capture="lake",topic="bad"}', values: 0x119 7200+60x180 18000x70}
  - {series: 'odradek_capture_last_bad_record_timestamp_seconds{capture="lake",topic="good"}', values: 0x370}
  alert_rule_test:
  - {alertname: OdradekTableDiverged, eval_time: 119m, exp_alerts: []}
  - alertname: OdradekTableDiverged
    eval_time: 2h
    exp_alerts:
    - exp_labels: {severity: critical, capture: lake, topic: bad}
      exp_annotations:
        summary: Topic bad has lost records that capture lake had already read.
        runbook_url: docs/guides/alerts.md#odradektablediverged
  - {alertname: OdradekTableDiverged, eval_time: 6h, exp_alerts: []}
  - {alertname: OdradekTableBadRecords, eval_time: 119m, exp_alerts: []}
  - alertname: OdradekTableBadRecords
    eval_time: 359m
    exp_alerts:
    - exp_labels: {severity: warning, capture: lake, topic: bad}
      exp_annotations:
        summary: Capture lake cannot decode records of topic bad.
        runbook_url: docs/guides/alerts.md#odradektablebadrecords
  - {alertname: OdradekTableBadRecords, eval_time: 6h, exp_alerts: []}

- name: maintenance keeps failing, or succeeds again
  interval: 1m
  input_series:
  - {series: 'odradek_capture_maintenance_failed{capture="lake",topic="bad"}', values: 1x70}
  - {series: 'odradek_capture_maintenance_failed{capture="lake",topic="good"}', values: 1x30 0x40}
  alert_rule_test:
  - {alertname: OdradekTableMaintenanceFails, eval_time: 59m, exp_alerts: []}
  - alertname: OdradekTableMaintenanceFails
    eval_time: 1h
    exp_alerts:
    - exp_labels: {severity: warning, capture: lake, topic: bad}
      exp_annotations:
        summary: Capture lake cannot maintain the table of topic bad.
        runbook_url: docs/guides/alerts.md#odradektablemaintenancefails

- name: the sync points of mirrors are old, missing, fresh, or no longer needed
  interval: 1m
  input_series:
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="old"}', values: 0x20}
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="never"}', values: 0x20}
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="good"}', values: 0x20}
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="ended"}', values: 0x20}
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="paused"}', values: 1x20}
  - {series: 'odradek_mirror_sync_point_age_seconds{odradek_cluster="c",mirror="old"}', values: 0+60x20}
  - {series: 'odradek_mirror_sync_point_age_seconds{odradek_cluster="c",mirror="good"}', values: 1x4 600 1x14}
  - {series: 'odradek_mirror_sync_point_age_seconds{odradek_cluster="c",mirror="ended"}', values: 600+60x20}
  - {series: 'odradek_mirror_sync_point_age_seconds{odradek_cluster="c",mirror="paused"}', values: 600+60x20}
  - {series: 'odradek_mirror_topics{odradek_cluster="c",mirror="old",state="Promoted"}', values: 1x20}
  - {series: 'odradek_mirror_topics{odradek_cluster="c",mirror="old",state="Mirroring"}', values: 1x20}
  - {series: 'odradek_mirror_topics{odradek_cluster="c",mirror="never",state="Promoted"}', values: 0x20}
  - {series: 'odradek_mirror_topics{odradek_cluster="c",mirror="ended",state="FailedOver"}', values: 2x20}
  - {series: 'odradek_mirror_topics{odradek_cluster="c",mirror="ended",state="Mirroring"}', values: 0x20}
  alert_rule_test:
  - {alertname: OdradekMirrorBehind, eval_time: 9m, exp_alerts: []}
  - alertname: OdradekMirrorBehind
    eval_time: 14m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: c, mirror: never}
      exp_annotations:
        summary: Mirror never of cluster c has no sync point, or an old one.
        runbook_url: docs/guides/alerts.md#odradekmirrorbehind
  - alertname: OdradekMirrorBehind
    eval_time: 15m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: c, mirror: never}
      exp_annotations:
        summary: Mirror never of cluster c has no sync point, or an old one.
        runbook_url: docs/guides/alerts.md#odradekmirrorbehind
    - exp_labels: {severity: warning, odradek_cluster: c, mirror: old}
      exp_annotations:
        summary: Mirror old of cluster c has no sync point, or an old one.
        runbook_url: docs/guides/alerts.md#odradekmirrorbehind

- name: a mirror stays behind while another broker becomes the controller
  interval: 1m
  input_series:
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="bad",instance="a"}', values: 0x4 stale}
  - {series: 'odradek_mirror_paused{odradek_cluster="c",mirror="bad",instance="b"}', values: _x6 0x10}
  alert_rule_test:
  - alertname: OdradekMirrorBehind
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: c, mirror: bad}
      exp_annotations:
        summary: Mirror bad of cluster c has no sync point, or an old one.
        runbook_url: docs/guides/alerts.md#odradekmirrorbehind

- name: mirrors have lasting problems, and others only passing ones
  interval: 1m
  input_series:
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="bad",reason="Diverged"}', values: 0 1x40}
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="bad",reason="NotListed"}', values: 1x40}
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="bad",reason="SourceWrittenAfterPromotion"}', values: 0x2 1x40}
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="bad",reason="MayMissDeletions"}', values: 0x2 1x40}
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="good",reason="Diverged"}', values: 0x40}
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="good",reason="GroupsNotCopied"}', values: 1x10 0x30}
  - {series: 'odradek_mirror_problems{odradek_cluster="c",mirror="good",reason="Skipped"}', values: 1x40}
  alert_rule_test:
  - {alertname: OdradekMirrorFailed, eval_time: 5m, exp_alerts: []}
  - alertname: OdradekMirrorFailed
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: c, mirror: bad}
      exp_annotations:
        summary: Mirror bad of cluster c has stopped copying some partitions permanently.
        runbook_url: docs/guides/alerts.md#odradekmirrorfailed
  - {alertname: OdradekMirrorIncomplete, eval_time: 29m, exp_alerts: []}
  - alertname: OdradekMirrorIncomplete
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: c, mirror: bad}
      exp_annotations:
        summary: Mirror bad of cluster c cannot copy some topics or groups.
        runbook_url: docs/guides/alerts.md#odradekmirrorincomplete
  - {alertname: OdradekMirrorSourceWritten, eval_time: 2m, exp_alerts: []}
  - alertname: OdradekMirrorSourceWritten
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: critical, odradek_cluster: c, mirror: bad}
      exp_annotations:
        summary: Mirror bad of cluster c has found records that its source accepted after the promotion.
        runbook_url: docs/guides/alerts.md#odradekmirrorsourcewritten
  - {alertname: OdradekMirrorMayMissDeletions, eval_time: 2m, exp_alerts: []}
  - alertname: OdradekMirrorMayMissDeletions
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning, odradek_cluster: c, mirror: bad}
      exp_annotations:
        summary: Mirror bad of cluster c may have missed tombstones of a compacted topic.
        runbook_url: docs/guides/alerts.md#odradekmirrormaymissdeletions
