# SPDX-License-Identifier: Apache-2.0
"""Compares a REST proxy with its OpenAPI document, by schemathesis.

usage: openapi_check.py URL [OPTION OF `schemathesis run`...]

Generated requests rarely succeed, so each operation first gets a valid one. With options, generated requests follow.
The cluster has the broker 0 with ACLs, and its share group "workers" starts at the earliest offset.
"""

import itertools
import sys

import requests
import schemathesis
from schemathesis.checks import not_a_server_error
from schemathesis.cli import schemathesis as command_line
from schemathesis.specs.openapi import checks

# Not among them: that each request outside of the schema is refused. The proxy is lenient, as Confluent's is.
CHECKS = [
    not_a_server_error,
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
]
# Its response has no end. Chromium checks it.
ENDLESS = "streamEvents"

url, *options = sys.argv[1:]
schema = schemathesis.openapi.from_url(f"{url}/openapi.json", timeout=60)
operations = {result.ok().definition.raw["operationId"]: result.ok() for result in schema.get_all_operations()}
names = {"topic": "orders", "partition": 0, "group": "readers", "instance": "first", "broker": 0, "name": "compression.type"}
names["cluster"] = requests.get(f"{url}/v3/clusters", timeout=60).json()["data"][0]["cluster_id"]
unchecked = set(operations) - {ENDLESS}

PARTITIONS = {"partitions": [{"topic": "orders", "partition": 0}]}
OFFSETS = {"offsets": [{"topic": "orders", "partition": 0, "offset": 0}]}
RECORDS = {"records": [{"key": "k", "value": {"a": 1}, "headers": [{"name": "h", "value": "AA=="}]}, {"value": None}]}
RECORD = {"key": {"type": "STRING", "data": "k"}, "value": {"type": "BINARY", "data": "/w=="}}
ACL = {"resource_type": "TOPIC", "resource_name": "orders", "pattern_type": "LITERAL", "principal": "User:a", "host": "*"}
ACL |= {"operation": "READ", "permission": "ALLOW"}


def succeed(name, body=None, query=None, **other_names):
    operation = operations[name]
    path = {key: value for key, value in (names | other_names).items() if f"{{{key}}}" in operation.path}
    content = {} if body is None else {"body": body, "media_type": "application/json"}
    response = operation.Case(path_parameters=path, query=query, **content).call_and_validate(checks=CHECKS, timeout=60)
    assert response.status_code < 300, f"{name}: {response.text}"
    unchecked.discard(name)
    return response


def create_objects():
    succeed("v3_create_topic", {"topic_name": "orders"})
    succeed("produceToTopic", RECORDS)
    succeed("produceRecord", RECORD)
    succeed("createConsumer", {"name": "first", "auto.offset.reset": "earliest"})
    succeed("subscribe", {"topics": ["orders"]})
    assert succeed("poll", query={"timeout": 30_000}).json()
    succeed("commitOffsets", OFFSETS)
    names["consumer"] = succeed("v3_list_members").json()["data"][0]["consumer_id"]


def use_objects():
    succeed("createTopic", {"topic_name": "payments"})
    succeed("produceToPartition", RECORDS)
    succeed("produceBatch", {"entries": [{"id": "1", **RECORD}]})
    succeed("writeRecords", {"a": 1})
    succeed("fetchRecords", query={"offset": 0})
    succeed("seek", OFFSETS)
    for name in "getCommittedOffsets", "seekToEnd", "seekToBeginning":
        succeed(name, PARTITIONS)
    job = succeed("receiveJobs", {"topic": "orders", "waitMs": 30_000}, group="workers").json()["records"][0]
    succeed("acknowledgeJobs", {"accept": [job["receipt"]]}, group="workers")
    succeed("v3_create_acl", ACL)
    succeed("v3_create_acls", {"data": [ACL]})
    succeed("v3_set_topic_config", {"value": "lz4"})
    succeed("v3_alter_topic_configs", {"data": [{"name": "retention.ms", "value": "-1"}]})
    for name in sorted(unchecked):
        if operations[name].method.upper() == "GET":
            succeed(name)


def delete_objects():
    succeed("v3_delete_acls", query=ACL)
    succeed("v3_reset_topic_config")
    succeed("v3_add_partitions", {"partitions_count": 2})
    succeed("unsubscribe")
    succeed("assignPartitions", PARTITIONS)
    succeed("deleteConsumer")
    succeed("v3_delete_topic")


def generate_requests():
    numbers = itertools.count()

    @schemathesis.hook
    def before_call(context, case, kwargs):
        # Three of four requests get the names of existing objects, which must stay.
        if next(numbers) % 4 and case.method.upper() not in ("DELETE", "PATCH"):
            case.path_parameters = {key: names[key] for key in case.path_parameters or {}}
        # Schemathesis learns names from responses. Once it has changed the registry's topic, status 503 is correct.
        if case.method.upper() != "GET" and (case.path_parameters or {}).get("topic") == "_schemas":
            case.path_parameters["topic"] = "payments"
        # Valid numbers that would only make the run long.
        for values in case.query, case.body:
            for key, limit in ("timeout", 2**64), ("waitMs", 2**64), ("partitions_count", 2**16):
                if isinstance(values, dict) and type(values.get(key)) is int and 3 < values[key] < limit:
                    values[key] = 3

    selection = ["--checks", ",".join(check.__name__ for check in CHECKS), "--exclude-operation-id", ENDLESS]
    command_line(["run", f"{url}/openapi.json", "--request-timeout=60", "--suppress-health-check=all", *selection, *options])


create_objects()
use_objects()
delete_objects()
assert not unchecked, f"add a valid request for {unchecked}"
if options:
    create_objects()
    generate_requests()
