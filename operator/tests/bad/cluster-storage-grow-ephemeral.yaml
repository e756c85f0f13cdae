# autoGrow needs storage.type persistent-claim
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-storage-grow-ephemeral"
  },
  "spec": {
    "version": "0.1.0",
    "replicas": 1,
    "listeners": [
      {
        "name": "plain",
        "port": 9092,
        "type": "internal"
      }
    ],
    "storage": {
      "type": "ephemeral",
      "autoGrow": {
        "maxSize": "1Ti"
      }
    }
  }
}
