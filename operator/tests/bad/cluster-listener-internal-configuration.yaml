# nodePort are not for the type internal
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-listener-internal-configuration"
  },
  "spec": {
    "version": "0.1.0",
    "replicas": 1,
    "listeners": [
      {
        "name": "plain",
        "port": 9092,
        "type": "internal",
        "configuration": {
          "bootstrap": {
            "nodePort": 31000
          }
        }
      }
    ],
    "storage": {
      "type": "persistent-claim",
      "volumes": [
        {
          "id": 0,
          "size": "1Gi"
        }
      ]
    }
  }
}
