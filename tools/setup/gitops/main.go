// SPDX-License-Identifier: Apache-2.0

// Evaluates Kubernetes objects with the libraries of the GitOps tools: kstatus as in Flux, and a script in gopher-lua as
// in Argo CD. Reads a JSON array of requests from the file that its argument names, and prints an array of responses.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"
)

// The timeout of a script. Argo CD has 1 s; a busy test machine gets more.
const scriptLimit = 10 * time.Second

type request struct {
	Object unstructured.Unstructured `json:"object"`
	Script string                    `json:"script"`
}

type response struct {
	Kstatus status.Status `json:"kstatus"`
	// What the script returns.
	Returned any `json:"returned"`
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: gitops FILE")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var requests []request
	if err := json.Unmarshal(content, &requests); err != nil {
		return err
	}
	responses := make([]response, len(requests))
	for i, next := range requests {
		computed, err := status.Compute(&next.Object)
		if err != nil {
			return fmt.Errorf("kstatus fails for %v: %w", next.Object.Object, err)
		}
		returned, err := runScript(next.Script, next.Object.Object)
		if err != nil {
			return fmt.Errorf("the script fails for %v: %w", next.Object.Object, err)
		}
		responses[i] = response{computed.Status, returned}
	}
	return json.NewEncoder(os.Stdout).Encode(responses)
}

// Runs a script with the object in the global `obj`. Of the standard libraries it gets only the basic functions, such as
// ipairs, which Argo CD always provides.
func runScript(script string, object map[string]any) (any, error) {
	state := lua.NewState(lua.Options{SkipOpenLibs: true})
	defer state.Close()
	state.Pop(lua.OpenBase(state))
	limited, cancel := context.WithTimeout(context.Background(), scriptLimit)
	defer cancel()
	state.SetContext(limited)
	state.SetGlobal("obj", toLua(state, object))
	if err := state.DoString(script); err != nil {
		return nil, err
	}
	return fromLua(state.Get(-1)), nil
}

func toLua(state *lua.LState, value any) lua.LValue {
	switch value := value.(type) {
	case map[string]any:
		table := state.NewTable()
		for name, field := range value {
			table.RawSetString(name, toLua(state, field))
		}
		return table
	case []any:
		table := state.NewTable()
		for _, element := range value {
			table.Append(toLua(state, element))
		}
		return table
	case string:
		return lua.LString(value)
	case int64:
		return lua.LNumber(value)
	case float64:
		return lua.LNumber(value)
	case bool:
		return lua.LBool(value)
	}
	return lua.LNil
}

// An empty table becomes an empty object.
func fromLua(value lua.LValue) any {
	switch value := value.(type) {
	case *lua.LTable:
		if value.Len() > 0 {
			elements := make([]any, value.Len())
			for i := range elements {
				elements[i] = fromLua(value.RawGetInt(i + 1))
			}
			return elements
		}
		fields := map[string]any{}
		value.ForEach(func(name, field lua.LValue) { fields[name.String()] = fromLua(field) })
		return fields
	case lua.LString:
		return string(value)
	case lua.LNumber:
		return float64(value)
	case lua.LBool:
		return bool(value)
	}
	return nil
}
