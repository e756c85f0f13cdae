# Unsupported value: "ingress"
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-listener-type"
  },
  "spec": {
    "version": "0.1.0",
    "replicas": 1,
    "listeners": [
      {
        "name": "plain",
        "port": 9092,
        "type": "ingress"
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
