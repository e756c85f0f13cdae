# SPDX-License-Identifier: Apache-2.0
# The operator without the definitions, as rendered by the chart odradek-operator with default values.
---
apiVersion: v1
kind: Namespace
metadata:
  name: odradek-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: odradek-operator
  namespace: odradek-system
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: odradek-system-odradek-operator
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
rules:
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
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, create, patch, delete]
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
# The zones of Clusters with spec.rack.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: odradek-system-odradek-operator
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: odradek-system-odradek-operator
subjects:
- kind: ServiceAccount
  name: odradek-operator
  namespace: odradek-system
---
# The operator's own Lease. RBAC cannot restrict create by resource name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: odradek-operator-lease
  namespace: odradek-system
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [odradek-operator]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: odradek-operator-lease
  namespace: odradek-system
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: odradek-operator-lease
subjects:
- kind: ServiceAccount
  name: odradek-operator
  namespace: odradek-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: odradek-operator
  namespace: odradek-system
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: odradek-operator
      app.kubernetes.io/instance: odradek-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: odradek-operator
        app.kubernetes.io/instance: odradek-operator
        app.kubernetes.io/part-of: odradek
    spec:
      serviceAccountName: odradek-operator
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: operator
        image: localhost/odradek-operator:0.1.0
        imagePullPolicy: IfNotPresent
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
          value: odradek-operator
        - name: ODRADEK_WATCH_NAMESPACES
        - name: ODRADEK_BROKER_IMAGE
          value: localhost/odradek-broker
        - name: ODRADEK_CONSOLE_IMAGE
          value: localhost/odradek
        - name: ODRADEK_CONNECT_IMAGE
          value: apache/kafka
        - name: ODRADEK_BROKER_IMAGE_PULL_POLICY
          value: IfNotPresent
        - name: ODRADEK_LOG_FORMAT
          value: json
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
          limits:
            memory: 128Mi
          requests:
            cpu: 50m
            memory: 32Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: odradek-operator
  namespace: odradek-system
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: odradek-operator
      app.kubernetes.io/instance: odradek-operator
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 8080, protocol: TCP}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: odradek-system-odradek-operator-tenant
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
    app.kubernetes.io/component: user-role
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
- apiGroups: [odradek.dev]
  resources: [clusters, topics, groups, users, teams, connects, connectors, captures, mirrors]
  verbs: [get, list, watch]
- apiGroups: [odradek.dev]
  resources: [topics, groups, users, teams, connects, connectors, captures]
  verbs: [create, update, patch, delete]
- apiGroups: [odradek.dev]
  resources: [connects/scale]
  verbs: [get, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: odradek-system-odradek-operator-viewer
  labels:
    app.kubernetes.io/name: odradek-operator
    app.kubernetes.io/instance: odradek-operator
    app.kubernetes.io/part-of: odradek
    app.kubernetes.io/component: user-role
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
- apiGroups: [odradek.dev]
  resources: [clusters, topics, groups, users, teams, connects, connectors, captures, mirrors]
  verbs: [get, list, watch]
