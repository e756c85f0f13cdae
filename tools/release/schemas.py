#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Writes a strict JSON schema for each version of each CustomResourceDefinition, for kubeconform and editors.

usage: tools/release/schemas.py FOLDER DEFINITION...

The files are FOLDER/<group>/<kind>_<version>.json. Rules in CEL have no form in JSON Schema; only the API server checks them.
"""

import json
import sys
from pathlib import Path

import yaml


class Loader(yaml.SafeLoader):
    """Reads times as strings, as Kubernetes does."""


Loader.add_constructor("tag:yaml.org,2002:timestamp", Loader.construct_yaml_str)


def strict(schema):
    """Returns the JSON schema that refuses the fields which the API server would drop."""
    result = {key: value for key, value in schema.items() if not key.startswith("x-kubernetes-")}
    if schema.get("x-kubernetes-int-or-string"):
        result["type"] = ["integer", "string"]
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            result[key] = strict(schema[key])
    if "properties" in schema:
        result["properties"] = {name: strict(field) for name, field in schema["properties"].items()}
    if schema.get("type") == "object" and not schema.get("x-kubernetes-preserve-unknown-fields"):
        result.setdefault("additionalProperties", False)
    return result


def resource_schema(group, kind, version):
    """Returns the schema of a whole resource, with the fields that a definition leaves to the API server."""
    schema = strict(version["schema"]["openAPIV3Schema"])
    schema["$schema"] = "http://json-schema.org/draft-07/schema#"
    fields = schema["properties"]
    fields["apiVersion"] = {"type": "string", "enum": [f"{group}/{version['name']}"]}
    fields["kind"] = {"type": "string", "enum": [kind]}
    fields["metadata"] = {**fields.get("metadata", {}), "type": "object", "additionalProperties": True}
    schema["required"] = sorted({"apiVersion", "kind", *schema.get("required", [])})
    return schema


def main(folder, *definitions):
    for definition in definitions:
        spec = yaml.load(Path(definition).read_bytes(), Loader)["spec"]
        group, kind = spec["group"], spec["names"]["kind"]
        for version in spec["versions"]:
            path = Path(folder, group, f"{kind.lower()}_{version['name']}.json")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(json.dumps(resource_schema(group, kind, version), indent=2, sort_keys=True) + "\n")


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
