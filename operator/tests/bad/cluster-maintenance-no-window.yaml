# spec.maintenance.windows
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-maintenance-no-window"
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
    "maintenance": {
      "windows": []
    },
    "storage": {
      "type": "ephemeral"
    }
  }
}
