# brokerCertChainAndKey needs tls: true
{
  "apiVersion": "odradek.dev/v1alpha1",
  "kind": "Cluster",
  "metadata": {
    "name": "cluster-listener-certificate"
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
          "brokerCertChainAndKey": {
            "secretName": "public"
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
