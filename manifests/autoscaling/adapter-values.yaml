# SPDX-License-Identifier: Apache-2.0
# Values for the Helm chart of prometheus-adapter, which serves the signal to hpa.yaml.
rules:
  external:
  - seriesQuery: odradek:busy_brokers:max
    resources:
      overrides:
        namespace: {resource: namespace}
    name: {as: odradek-busy-brokers}
    metricsQuery: max(<<.Series>>{<<.LabelMatchers>>})
