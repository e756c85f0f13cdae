{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- if .Values.userRoles.enabled }}
{{- /* The empty namespace stands for a ClusterRole. */}}
{{- range $namespace := .Values.watchNamespaces | default (list "") }}
{{- range $role, $extended := dict "tenant" (list "admin" "edit") "viewer" (list "view") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $namespace }}Role{{ else }}ClusterRole{{ end }}
metadata:
  {{- if $namespace }}
  name: {{ $.Release.Name }}-{{ $role }}
  namespace: {{ $namespace }}
  {{- else }}
  name: {{ $.Release.Namespace }}-{{ $.Release.Name }}-{{ $role }}
  {{- end }}
  labels:
    {{- include "odradek-operator.labels" $ | nindent 4 }}
    app.kubernetes.io/component: user-role
    {{- if and $.Values.userRoles.aggregate (not $namespace) }}
    {{- range $extended }}
    rbac.authorization.k8s.io/aggregate-to-{{ . }}: "true"
    {{- end }}
    {{- end }}
rules:
- apiGroups: [odradek.dev]
  resources: [clusters, topics, groups, users, teams, connects, connectors, captures, mirrors]
  verbs: [get, list, watch]
{{- if eq $role "tenant" }}
- apiGroups: [odradek.dev]
  resources: [topics, groups, users, teams, connects, connectors, captures]
  verbs: [create, update, patch, delete]
- apiGroups: [odradek.dev]
  resources: [connects/scale]
  verbs: [get, update, patch]
{{- end }}
{{- end }}
{{- end }}
{{- end }}
