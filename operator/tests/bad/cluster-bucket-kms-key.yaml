# kmsKeyId needs an s3:// URL
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-bucket-kms-key"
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
      "url": "gs://records",
      "kmsKeyId": "alias/records"
    }
  }
}
