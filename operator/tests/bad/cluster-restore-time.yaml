# spec.restoreFrom.at
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-restore-time"
  },
  "spec": {
    "replicas": 1,
    "listeners": [
      {
        "name": "plain",
        "port": 9092,
        "type": "internal"
      }
    ],
    "storage": {
      "type": "ephemeral"
    },
    "bucket": {
      "url": "s3://records"
    },
    "restoreFrom": {
      "at": "2026-13-01T12:00:00Z"
    }
  }
}
