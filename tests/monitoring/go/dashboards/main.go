// SPDX-License-Identifier: Apache-2.0

// Reads the dashboard files in its arguments with Grafana's published Go types, and fails if a field is unknown, missing
// or invalid.
package main

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/table"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

func check(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	// Without a fault, the strict reader returns an empty list of errors, and leaves the panels out.
	if err := new(dashboard.Dashboard).UnmarshalJSONStrict(text); err != nil && err.Error() != "" {
		return err
	}
	var model dashboard.Dashboard
	if err := json.Unmarshal(text, &model); err != nil {
		return err
	}
	for _, element := range model.Panels {
		// The options of a panel whose type is not registered would not be checked.
		if panel := element.Panel; panel != nil {
			if _, known := cog.ConfigForPanelcfgVariant(panel.Type); !known {
				return fmt.Errorf("unknown type of panel: %s", panel.Type)
			}
		}
	}
	return model.Validate()
}

func main() {
	types := cog.NewRuntime()
	types.RegisterDataqueryVariant(prometheus.VariantConfig())
	types.RegisterPanelcfgVariant(stat.VariantConfig())
	types.RegisterPanelcfgVariant(table.VariantConfig())
	types.RegisterPanelcfgVariant(timeseries.VariantConfig())
	for _, path := range os.Args[1:] {
		if err := check(path); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", path, err)
			os.Exit(1)
		}
	}
}
