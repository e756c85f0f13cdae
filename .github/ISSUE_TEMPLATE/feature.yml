# SPDX-License-Identifier: Apache-2.0
name: Feature request
description: Odradek lacks something that you need.
body:
- type: markdown
  attributes:
    value: >-
      **Do not report a vulnerability here.** Report it privately, as `SECURITY.md` in the repository describes.
- type: textarea
  id: problem
  attributes:
    label: What do you want to do?
    description: Describe the task, and what prevents it today.
  validations:
    required: true
- type: textarea
  id: proposal
  attributes:
    label: Proposal
    description: The API, setting, field or command that would help. If Apache Kafka has the feature, name its KIP.
- type: textarea
  id: alternatives
  attributes:
    label: Alternatives
    description: Your current workaround, and other solutions that you have considered.
