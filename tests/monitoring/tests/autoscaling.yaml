# SPDX-License-Identifier: Apache-2.0
# Cases of the signal for autoscalers, for `promtool test rules`. A counter that grows by 60 has a rate of 1.
rule_files: [../../../charts/odradek-operator/files/rules.yaml]
tests:
- name: the busiest resource counts, if it has a capacity
  interval: 1m
  input_series:
  - {series: 'odradek:broker_capacity:bytes_per_second{odradek_cluster="a",resource="volume"}', values: 4x20}
  - {series: 'odradek:broker_capacity:bytes_per_second{odradek_cluster="a",resource="network"}', values: 8x20}
  - {series: 'kafka_server_kafkaserver_linux_disk_write_bytes{odradek_cluster="a",instance="0"}', values: 0+180x20}
  - {series: 'kafka_server_kafkaserver_linux_disk_write_bytes{odradek_cluster="a",instance="1"}', values: 0+180x20}
  - {series: 'kafka_server_kafkaserver_linux_disk_write_bytes{odradek_cluster="b"}', values: 0+6000x20}
  - {series: 'kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster="a",topic="t"}', values: 0+180x20}
  - {series: 'kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster="a"}', values: 0+180x20}
  - {series: 'kafka_server_brokertopicmetrics_bytesout_total{odradek_cluster="a",topic="t"}', values: _x10 0+660x10}
  - {series: 'kafka_server_brokertopicmetrics_bytesout_total{odradek_cluster="a"}', values: _x10 0+660x10}
  - {series: 'kafka_topic_partitions{odradek_cluster="a",topic="t"}', values: 5x20}
  - {series: 'kafka_topic_partition_replicas{odradek_cluster="a",topic="t"}', values: 10x20}
  - {series: 'kafka_network_socketserver_networkprocessoravgidle_percent{odradek_cluster="a",instance="0"}', values: 0.75x20}
  - {series: 'kafka_network_socketserver_networkprocessoravgidle_percent{odradek_cluster="a",instance="1"}', values: 0.75x20}
  - {series: 'kafka_network_socketserver_networkprocessoravgidle_percent{odradek_cluster="b"}', values: 0.75x20}
  - {series: 'kafka_network_socketserver_networkprocessoravgidle_percent{instance="apache-kafka"}', values: 0x20}
  promql_expr_test:
  - expr: sum by (resource) (odradek:busy_brokers:by_resource{odradek_cluster="a"})
    eval_time: 9m
    exp_samples:
    - {labels: '{resource="volume"}', value: 1.5}
    - {labels: '{resource="network"}', value: 0.75}
    - {labels: '{resource="threads"}', value: 0.5}
  - expr: odradek:busy_brokers:max
    eval_time: 9m
    exp_samples:
    - {labels: 'odradek:busy_brokers:max{odradek_cluster="a"}', value: 1.5}
    - {labels: 'odradek:busy_brokers:max{odradek_cluster="b"}', value: 0.25}
  # Consumers get 11 bytes a second, and followers 3.
  - {expr: 'max(odradek:busy_brokers:max)', eval_time: 20m, exp_samples: [{value: 1.75}]}

- name: an hour of moves is not load, although the controller reports it late and with a gap
  interval: 1m
  input_series:
  - {series: 'kafka_network_socketserver_networkprocessoravgidle_percent{odradek_cluster="a"}', values: 0.5x9 0x60 0.75x19 stale}
  - {series: 'odradek_reassigning_partitions{odradek_cluster="a"}', values: 0x10 4x19 stale _ 4x37 0x19 stale}
  promql_expr_test:
  - {expr: 'max(odradek:busy_brokers:by_resource)', eval_time: 60m, exp_samples: [{value: 1}]}
  - {expr: 'max(odradek:busy_brokers:max)', eval_time: 60m, exp_samples: [{value: 0.5}]}
  - {expr: 'max(max_over_time(odradek:busy_brokers:max[2h]))', eval_time: 90m, exp_samples: [{value: 0.5}]}
  - {expr: 'max(odradek:busy_brokers:max)', eval_time: 80m, exp_samples: [{value: 0.25}]}
  # The signal ends with its cluster.
  - {expr: 'odradek:busy_brokers:max', eval_time: 100m, exp_samples: []}

- name: more traffic of clients raises the signal during a move, and the additional replica does not
  interval: 1m
  input_series:
  - {series: 'odradek:broker_capacity:bytes_per_second{odradek_cluster="a",resource="network"}', values: 8x40}
  - {series: 'kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster="a",topic="t"}', values: 0+120x19 2400+480x20}
  - {series: 'kafka_server_brokertopicmetrics_bytesin_total{odradek_cluster="a"}', values: 0+120x19 2400+480x20}
  - {series: 'kafka_topic_partitions{odradek_cluster="a",topic="t"}', values: 2x40}
  - {series: 'kafka_topic_partition_replicas{odradek_cluster="a",topic="t"}', values: 4x9 5x30}
  - {series: 'odradek_reassigning_partitions{odradek_cluster="a"}', values: 0x9 1x30}
  promql_expr_test:
  - {expr: 'max(odradek:busy_brokers:max)', eval_time: 18m, exp_samples: [{value: 0.5}]}
  - {expr: 'max(odradek:busy_brokers:max)', eval_time: 35m, exp_samples: [{value: 2}]}
