{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- if and .Values.networkPolicies.enabled .Values.operatorNetworkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "odradek-operator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "odradek-operator.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.operatorNetworkPolicy.apiServerPeers }}, Egress{{ end }}]
  ingress:
  - ports: [{port: 8080, protocol: TCP}]
    {{- with .Values.operatorNetworkPolicy.metricsPeers }}
    from: {{ toJson . }}
    {{- end }}
  {{- with .Values.operatorNetworkPolicy.apiServerPeers }}
  egress:
  - to: {{ toJson . }}
  # DNS, whose server may run on the node. OpenShift's servers listen on 5353.
  - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
  # The private listener and the HTTP port of brokers, the REST API of Connect workers, and the status page of Captures.
  - ports: [{port: 9090, protocol: TCP}, {port: 9404, protocol: TCP}, {port: 8443, protocol: TCP}, {port: 8084, protocol: TCP}]
    to:
    - namespaceSelector: {}
      podSelector:
        matchLabels:
          app.kubernetes.io/managed-by: odradek-operator
  {{- end }}
{{- end }}
