# spec.maintenance.timeZone
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-maintenance-zone"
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
      "timeZone": "../../etc/passwd",
      "windows": [
        {
          "start": "22:00",
          "end": "04:00"
        }
      ]
    },
    "storage": {
      "type": "ephemeral"
    }
  }
}
