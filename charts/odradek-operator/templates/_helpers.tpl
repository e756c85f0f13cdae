{{/* SPDX-License-Identifier: Apache-2.0 */}}

{{/* Labels of every object. */}}
{{- define "odradek-operator.labels" -}}
app.kubernetes.io/name: odradek-operator
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/part-of: odradek
{{- end }}

{{/* Labels that find the pods; a Deployment's selector can never change. */}}
{{- define "odradek-operator.selector" -}}
app.kubernetes.io/name: odradek-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* An image with its registry, tag and digest, each of which is optional. */}}
{{- define "odradek-operator.image" -}}
{{- if .registry }}{{ .registry }}/{{ end }}{{ .repository }}{{ with .tag }}:{{ . }}{{ end }}{{ with .digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The default security context of the pod. */}}
{{- define "odradek-operator.podSecurityContext" -}}
runAsNonRoot: true
{{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
runAsUser: 65532
runAsGroup: 65532
{{- end }}
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{/* The default security context of the container. */}}
{{- define "odradek-operator.securityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{/* What the operator may do where its resources are: the same in a ClusterRole and a Role. */}}
{{- define "odradek-operator.rules" -}}
- apiGroups: [odradek.dev]
  resources: [clusters, topics, groups, mirrors]
  verbs: [get, list, watch, patch]
- apiGroups: [odradek.dev]
  resources: [teams, connects, connectors, captures]
  verbs: [get, list, watch]
- apiGroups: [odradek.dev]
  resources: [users]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [odradek.dev]
  resources: [clusters/status, topics/status, groups/status, users/status, teams/status, connects/status, connectors/status, captures/status, mirrors/status]
  verbs: [patch]
- apiGroups: [odradek.dev]
  resources: [clusters/finalizers, topics/finalizers, users/finalizers]
  verbs: [update]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, create, patch, delete]
- apiGroups: [""]
  resources: [services, configmaps]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, create, patch, delete]
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch, create, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [""]
  resources: [resourcequotas]
  verbs: [list]
{{- if .Values.podDisruptionBudgets.enabled }}
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, create, patch, delete]
{{- end }}
{{- if .Values.networkPolicies.enabled }}
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, create, patch, delete]
{{- end }}
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [get, list, create, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles, rolebindings]
  verbs: [get, create, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end }}
