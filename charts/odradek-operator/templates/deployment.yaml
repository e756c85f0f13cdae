{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "odradek-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  selector:
    matchLabels:
      {{- include "odradek-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "odradek-operator.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        {{- mergeOverwrite (include "odradek-operator.podSecurityContext" . | fromYaml) (.Values.podSecurityContext | default dict) | toYaml | nindent 8 }}
      containers:
      - name: operator
        image: {{ include "odradek-operator.image" (merge dict .Values.image (dict "tag" .Chart.AppVersion)) }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args: [run]
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: ODRADEK_LEASE
          value: {{ .Release.Name }}
        - name: ODRADEK_WATCH_NAMESPACES
          {{- with .Values.watchNamespaces }}
          value: {{ join "," . | quote }}
          {{- end }}
        - name: ODRADEK_BROKER_IMAGE
          value: {{ include "odradek-operator.image" (merge (pick .Values.image "registry") .Values.brokerImage) }}
        - name: ODRADEK_CONSOLE_IMAGE
          value: {{ include "odradek-operator.image" (merge (pick .Values.image "registry") .Values.consoleImage) }}
        {{- /* localhost is no registry: it names the images that were built from this repository and loaded into the nodes. */}}
        {{- $registry := ternary "" .Values.image.registry (eq .Values.image.registry "localhost") }}
        - name: ODRADEK_CONNECT_IMAGE
          value: {{ include "odradek-operator.image" (merge dict .Values.connectImage (dict "registry" $registry)) }}
        - name: ODRADEK_BROKER_IMAGE_PULL_POLICY
          value: {{ .Values.image.pullPolicy }}
        - name: ODRADEK_LOG_FORMAT
          value: {{ .Values.logFormat }}
        {{- if not .Values.networkPolicies.enabled }}
        - name: ODRADEK_NETWORK_POLICIES
          value: "false"
        {{- end }}
        {{- if not .Values.podDisruptionBudgets.enabled }}
        - name: ODRADEK_POD_DISRUPTION_BUDGETS
          value: "false"
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - name: http
          containerPort: 8080
          protocol: TCP
        livenessProbe:
          httpGet:
            path: /livez
            port: 8080
          periodSeconds: 10
          timeoutSeconds: 5
        readinessProbe:
          httpGet:
            path: /readyz
            port: 8080
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          {{- toYaml .Values.resources | nindent 10 }}
        securityContext:
          {{- mergeOverwrite (include "odradek-operator.securityContext" . | fromYaml) (.Values.securityContext | default dict) | toYaml | nindent 10 }}
