# SPDX-License-Identifier: Apache-2.0
# With this component, patches of a Cluster merge lists such as spec.listeners by their keys. It replaces Kustomize's own
# schema for the whole build, so patch Deployments and other built-in kinds in another build (docs/guides/gitops.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
openapi:
  path: openapi.json
