# SPDX-License-Identifier: Apache-2.0
image:
  # Registry of all images. If empty, image names have no registry.
  registry: localhost
  # Repository of the operator's image.
  repository: odradek-operator
  # Tag of the operator's image. Defaults to the chart's appVersion. The brokers' tag is spec.version of their Cluster.
  tag: ""
  # Digest of the operator's image, as sha256:HEX. A digest overrides the tag, so renew all digests with each upgrade.
  digest: ""
  # Pull policy for Odradek's images: Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

brokerImage:
  # Repository of the brokers' image in the same registry. Brokers take imagePullSecrets from the Cluster's spec.template.
  repository: odradek-broker
  # Digest of the image with the operator's version. Clusters with another version use their tag.
  digest: ""

consoleImage:
  # Repository of the image with the command odradek in the same registry, for consoles, registries and proxies. Its tag is the version
  # of the operator.
  repository: odradek
  digest: ""

connectImage:
  # Registry of the image of Connect workers. Defaults to image.registry, or to Docker Hub if that is localhost.
  registry: ""
  # Repository of that image. Its tag is the version of Kafka in docs/guides/install.md. An existing Connect keeps its image.
  repository: apache/kafka
  digest: ""

# Secrets with the credentials of a private registry: [{name: NAME}].
imagePullSecrets: []

# Number of operator pods. One is active; the others are on standby and wait for its Lease.
replicaCount: 1

# Namespaces to watch, with a Role in each. If empty, the operator watches all namespaces with a ClusterRole.
watchNamespaces: []

# Roles for tenants and viewers (docs/reference/rights.md): ClusterRoles, or Roles in each of watchNamespaces.
userRoles:
  enabled: true
  # Whether the ClusterRoles extend the roles admin, edit and view of Kubernetes.
  aggregate: true

# If false, the operator writes no objects of this kind, and has no rights for them. Delete those that it wrote before.
networkPolicies:
  enabled: true
podDisruptionBudgets:
  enabled: true

# The NetworkPolicy of the operator's own pods. It is also left out if networkPolicies.enabled is false.
operatorNetworkPolicy:
  enabled: true
  # The sources that may read the metrics, as in the field "from" of a NetworkPolicy. If empty, all sources may.
  metricsPeers: []
  # The addresses of the API server, such as [{ipBlock: {cidr: 10.0.0.1/32}}]. If set, the operator may connect only to these,
  # to DNS, and to brokers and workers. If empty, the policy does not apply to outgoing connections.
  apiServerPeers: []

# Log format: text or json.
logFormat: json

resources:
  requests:
    cpu: 50m
    memory: 32Mi
  limits:
    memory: 128Mi

# More environment variables, for example RUST_LOG: [{name: RUST_LOG, value: debug}].
extraEnv: []

serviceAccount:
  annotations: {}

# Security contexts of the operator's pod and container. Each field that you set overrides the chart's value, which meets the
# restricted Pod Security Standard. Other pods take their labels and security contexts from their Cluster or Connect.
podSecurityContext: {}
securityContext: {}

# More labels of the operator's pod. The chart's own labels take precedence.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}

# Objects for a Prometheus and a Grafana that you already have (docs/reference/metrics.md).
monitoring:
  # PodMonitors for the operator, and for the pods of Clusters in the watched namespaces. They need prometheus-operator.
  podMonitor:
    enabled: false
    # Labels by which Prometheus selects objects, often {release: NAME}.
    labels: {}
  # A PrometheusRule with the alerts and the signal for autoscalers. It needs prometheus-operator.
  rules:
    enabled: false
    labels: {}
    # Where the people on call can read docs/guides/alerts.md. Each alert links to its heading there.
    runbookUrl: docs/guides/alerts.md
  # ConfigMaps with the dashboards, for Grafana's sidecar.
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"
