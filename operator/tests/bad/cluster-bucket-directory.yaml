# spec.bucket.url
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-bucket-directory"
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
      "url": "file:///var/lib/odradek"
    }
  }
}
