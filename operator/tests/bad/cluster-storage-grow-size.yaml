# maxSize must be a positive quantity, such as 1Ti
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-storage-grow-size"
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
      "type": "persistent-claim",
      "volumes": [
        {
          "id": 0,
          "size": "1Gi"
        }
      ],
      "autoGrow": {
        "maxSize": "1TB"
      }
    }
  }
}
