# spec.maintenance.windows[0].end
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-maintenance-time"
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
      "windows": [
        {
          "start": "22:00",
          "end": "24:00"
        }
      ]
    },
    "storage": {
      "type": "ephemeral"
    }
  }
}
