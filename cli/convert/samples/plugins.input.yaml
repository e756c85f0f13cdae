# odradek convert --cluster events
# Protection that cannot be converted. No client may get more access than it had.
apiVersion: kafka.strimzi.io/v1
kind: Kafka
metadata:
  name: secure
  annotations: {strimzi.io/pause-reconciliation: "true"}
spec:
  kafka:
    listeners:
      - name: strimzi
        port: 9093
        type: internal
        tls: true
        authentication:
          type: custom
          sasl: true
          listenerConfig:
            sasl.enabled.mechanisms: OAUTHBEARER
            oauthbearer.sasl.server.callback.handler.class: io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler
            oauthbearer.sasl.jaas.config: >
              org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required
              oauth.valid.issuer.uri="https://login.example" oauth.jwks.endpoint.uri="https://127.0.0.1:1/keys"
              oauth.username.claim="email" oauth.client.secret="hunter2";
      - name: kafka
        port: 9094
        type: internal
        tls: true
        authentication:
          type: custom
          sasl: true
          listenerConfig:
            sasl.enabled.mechanisms: OAUTHBEARER
            oauthbearer.sasl.server.callback.handler.class: org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
            sasl.oauthbearer.jwks.endpoint.url: https://127.0.0.1:1/keys
            sasl.oauthbearer.expected.issuer: https://login.example
            sasl.oauthbearer.expected.audience: kafka, events
      - name: claims
        port: 9095
        type: internal
        tls: true
        authentication:
          type: oauth
          validIssuerUri: https://login.example
          jwksEndpointUri: https://127.0.0.1:1/keys
          customClaimCheck: "@.team == 'data'"
      - name: ldap
        port: 9096
        type: internal
        tls: true
        authentication:
          type: custom
          sasl: true
          listenerConfig: {sasl.enabled.mechanisms: PLAIN, plain.sasl.jaas.config: 'Module required user_a="hunter2";'}
      - {name: typo, port: 9097, type: internal, tls: true, authentification: {type: tls}}
      - {name: peers, port: 9098, type: internal, tls: false, networkPolicyPeers: [{podSelector: {app: billing}}]}
      - {name: ranges, port: 9099, type: loadbalancer, tls: true, configuration: {loadBalancerSourceRanges: [office]}}
      - {name: mutual, port: 9100, type: internal, tls: true, authentication: {type: tls}}
    authorization: {type: custom, authorizerClass: com.example.Authorizer, superUsers: [root, "User:other"]}
    config:
      allow.everyone.if.no.acl.found: true
      principal.builder.class: com.example.Builder
      ssl.keystore.password: hunter2
    rack: {type: environment-variable, envVarName: RACK}
  clusterCa: {certificateExpirationPolicy: replace-key, validityDays: 20}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaNodePool
metadata: {name: all, labels: {strimzi.io/cluster: secure}}
spec: {replicas: 1, roles: [controller, broker], storage: {type: jbod, volumes: [{id: 0, type: ephemeral}]}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: partner, labels: {strimzi.io/cluster: secure}}
spec:
  authentication: {type: tls-external}
  authorization:
    type: simple
    acls:
      - {resource: {type: topic, name: offers}, operations: [Read]}
      - {resource: {type: topic, name: prices}, operations: [Read], hosts: [10.0.0.1]}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: intern, labels: {strimzi.io/cluster: secure}}
spec:
  authorization:
    type: simple
    acls:
      - {resource: {type: topic, name: "*"}, operations: [Read]}
      - {type: deny, resource: {type: topic, name: salaries, patternType: match}, operations: [Read]}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: inline, labels: {strimzi.io/cluster: secure}}
spec:
  authentication: {type: scram-sha-512, password: hunter2}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: a-name-that-is-longer-than-the-64-characters-of-a-common-name-in-x509, labels: {strimzi.io/cluster: secure}}
spec:
  authentication: {type: tls}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: events-cluster-ca, labels: {strimzi.io/cluster: secure}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata: {name: unlabelled}
