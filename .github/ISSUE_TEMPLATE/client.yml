# SPDX-License-Identifier: Apache-2.0
name: Client incompatibility
description: A Kafka client or tool behaves differently with Odradek than with Apache Kafka.
body:
- type: markdown
  attributes:
    value: >-
      `docs/reference/compatibility.md` lists the missing APIs and the deliberate differences; please read it first.
      **Do not report a vulnerability here.** Report it privately, as `SECURITY.md` in the repository describes.
- type: input
  id: client
  attributes:
    label: Client or tool, and its version
    description: If the client wraps a library such as librdkafka, also the version of that library.
  validations:
    required: true
- type: input
  id: version
  attributes:
    label: Version of Odradek
    description: The output of `odradek --version`, the image tag of the brokers, or the commit.
  validations:
    required: true
- type: textarea
  id: problem
  attributes:
    label: What happens with Odradek?
    description: Include the exact error, and the API of the failed request if you know it.
  validations:
    required: true
- type: textarea
  id: kafka
  attributes:
    label: What happens with Apache Kafka?
    description: Name the version of Kafka, or say that you have not tried it.
  validations:
    required: true
- type: textarea
  id: steps
  attributes:
    label: Steps to reproduce
    description: A short program or command. Does the problem also occur with `odradek dev`?
  validations:
    required: true
- type: textarea
  id: settings
  attributes:
    label: Settings
    description: >-
      The settings of client, topic and listener that differ from the defaults. Remove passwords, tokens and private keys,
      also from `sasl.jaas.config`.
    render: text
- type: textarea
  id: logs
  attributes:
    label: Logs of the client and the brokers
    description: >-
      A debug log of the client helps most: `debug=broker,protocol` for librdkafka, or the level DEBUG of
      `org.apache.kafka.clients` for Java. Remove credentials and private records.
    render: text
