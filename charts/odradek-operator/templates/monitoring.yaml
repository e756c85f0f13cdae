{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- $monitoring := .Values.monitoring }}
{{- $labels := include "odradek-operator.labels" . | fromYaml }}
{{- if $monitoring.podMonitor.enabled }}
{{- $podMonitorLabels := merge dict ($monitoring.podMonitor.labels | default dict) $labels }}
{{- range $pods := list "broker" "service" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}-{{ $pods }}s
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- toYaml $podMonitorLabels | nindent 4 }}
spec:
  namespaceSelector:
    {{- with $.Values.watchNamespaces }}
    matchNames: {{ toJson . }}
    {{- else }}
    any: true
    {{- end }}
  {{- $.Files.Get (printf "files/%s-pods.yaml" $pods) | fromYaml | toYaml | nindent 2 }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- toYaml $podMonitorLabels | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "odradek-operator.selector" . | nindent 6 }}
  {{- .Files.Get "files/operator-pods.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if $monitoring.rules.enabled }}
{{- $runbook := printf "runbook_url: %s#" $monitoring.rules.runbookUrl }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- merge dict ($monitoring.rules.labels | default dict) $labels | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "files/rules.yaml" | replace "runbook_url: docs/guides/alerts.md#" $runbook | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard-{{ base $path | trimPrefix "odradek-" | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- merge dict ($monitoring.dashboards.labels | default dict) $labels | toYaml | nindent 4 }}
data:
  {{ base $path }}: {{ $.Files.Get $path | toJson }}
{{- end }}
{{- end }}
