# SPDX-License-Identifier: Apache-2.0
# Checks each night that the backup of backup.yaml can be restored, and that its recovery point is at most an hour old.
# Otherwise the Job fails. Each run downloads the whole backup, which your store may charge for.
# Enter your own image and bucket, and create a Secret with credentials that may only read and list:
#   kubectl create secret generic bucket-reader --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
# If several Clusters share the URL, add --cluster-name with the namespace and the name, such as default/shop.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup-verify
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 72000 # A run that hangs must not prevent the next one.
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          containers:
          - name: verify
            image: localhost/odradek:0.1.0
            args: [backup, verify, "s3://YOUR-BUCKET/kafka", --region, eu-central-1, --max-age, 1h]
            envFrom:
            - secretRef: {name: bucket-reader}
            resources:
              requests: {cpu: 100m, memory: 512Mi}
            terminationMessagePolicy: FallbackToLogsOnError
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL]}
          securityContext:
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
