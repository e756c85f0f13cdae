# SPDX-License-Identifier: Apache-2.0
name: Bug
description: A broker, the operator, the console or the command line does not work as documented.
body:
- type: markdown
  attributes:
    value: >-
      **Do not report a vulnerability here.** Report it privately, as `SECURITY.md` in the repository describes.
      Issues are public: remove passwords, tokens, private keys and private records from all that you paste.
      `odradek support-bundle` collects the versions, the status, the resources and the logs into one file. Look through it
      before you attach it, since it names your topics, users and hosts.
- type: textarea
  id: problem
  attributes:
    label: What happened, and what did you expect?
    description: Say so if records were lost or duplicated, or if partitions were unavailable.
  validations:
    required: true
- type: textarea
  id: steps
  attributes:
    label: Steps to reproduce
    description: The commands and manifests, and how often the problem occurs.
  validations:
    required: true
- type: textarea
  id: versions
  attributes:
    label: Versions and environment
    description: >-
      The output of `odradek --version`, or the commit if you built from source, and your operating system.
      On Kubernetes, also the image tags of brokers and operator, the output of `kubectl version`, the distribution,
      and how you installed the operator.
  validations:
    required: true
- type: textarea
  id: status
  attributes:
    label: Status of the cluster
    description: >-
      On Kubernetes, the output of `odradek status CLUSTER --namespace NAMESPACE`.
      Elsewhere, the output of `odradek health --bootstrap-server HOST:PORT`.
    render: text
- type: textarea
  id: resources
  attributes:
    label: Resources on Kubernetes
    description: >-
      The output of `kubectl describe odc CLUSTER --namespace NAMESPACE`, and of `kubectl describe` for each affected
      Topic (`odt`), User (`odu`) or pod. Do not paste Secrets.
    render: text
- type: textarea
  id: logs
  attributes:
    label: Logs
    description: >-
      The logs of the brokers and the operator from the time of the problem. For a container that has restarted, use
      `kubectl logs POD --namespace NAMESPACE --previous`.
    render: text
