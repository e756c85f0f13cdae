// SPDX-License-Identifier: Apache-2.0

// Package definitions locks the version of prometheus-operator's Go types. controller-gen generates the
// CustomResourceDefinitions of PodMonitor and PrometheusRule from them.
package definitions

import _ "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
