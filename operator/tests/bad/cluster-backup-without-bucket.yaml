# backup and restoreFrom need spec.bucket
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-backup-without-bucket"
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
    "backup": {}
  }
}
