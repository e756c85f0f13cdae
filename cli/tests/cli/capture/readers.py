# SPDX-License-Identifier: Apache-2.0
"""Reads the capture's tables with real readers.

usage: readers.py -c SQL                  prints the result, as the program `duckdb` does
       readers.py --rows READER:PATH...   prints a line of JSON with the rows of each table, by partition and offset

PATH is a directory, an `s3://` URL, or a catalog's URL followed by `/NAMESPACE.TABLE`. For the last two, the environment has
AWS_ENDPOINT_URL and the credentials.
"""
import base64
import datetime
import decimal
import json
import math
import os
import pathlib
import sys
import sysconfig

import duckdb

ENDPOINT = os.environ.get("AWS_ENDPOINT_URL")


def connect():
    """Installs the extensions that DuckDB would download, into the home directory, and leaves loading them to DuckDB."""
    connection = duckdb.connect(config={"threads": 1})
    packages = pathlib.Path(sysconfig.get_path("purelib"))
    for extension in packages.glob("duckdb_extension_*/extensions/*/*.duckdb_extension"):
        connection.execute(f"INSTALL '{extension}'")
    connection.execute("SET TimeZone = 'UTC'")
    if ENDPOINT:
        connection.execute(f"""CREATE SECRET (
            TYPE s3, ENDPOINT '{ENDPOINT.removeprefix("http://")}', USE_SSL false, URL_STYLE 'path',
            KEY_ID '{os.environ["AWS_ACCESS_KEY_ID"]}', SECRET '{os.environ["AWS_SECRET_ACCESS_KEY"]}')""")
    return connection


def spell(value, arrow_type):
    """The value in the notation of the columns' `samples.rs`."""
    from pyarrow import types

    if value is None:
        return None
    if types.is_struct(arrow_type):
        return {field.name: spell(value[field.name], field.type) for field in arrow_type}
    if types.is_map(arrow_type):
        pairs = ((spell(key, arrow_type.key_type), spell(item, arrow_type.item_type)) for key, item in value)
        return {key if isinstance(key, str) else json.dumps(key): item for key, item in pairs}
    match value:
        case list():
            return [spell(item, arrow_type.value_type) for item in value]
        case bytes():
            return base64.b64encode(value).decode()
        case decimal.Decimal():
            return format(value, "f")
        case datetime.datetime():
            return value.replace(tzinfo=None).isoformat(timespec="microseconds") + ("Z" if value.tzinfo else "")
        case datetime.date():
            return value.isoformat()
        case float() if not math.isfinite(value):
            return json.dumps(value)
    return value


def rows_of(table):
    return [{field.name: spell(row[field.name], field.type) for field in table.schema} for row in table.to_pylist()]


def read_with_pyiceberg(path):
    from pyiceberg.catalog.rest import RestCatalog
    from pyiceberg.table import StaticTable

    properties = {"s3.endpoint": ENDPOINT, "s3.region": "us-east-1"} if ENDPOINT else {}
    if path.startswith("http://"):
        url, name = path.rsplit("/", 1)
        table = RestCatalog("lake", uri=url, **properties).load_table(name)
    else:
        table = StaticTable.from_metadata(path if "://" in path else f"file://{path}", properties)
    return rows_of(table.scan().to_arrow())


def read_json_lines(connection, path):
    lines = connection.execute(f"SELECT json FROM read_ndjson_objects('{path}/*/*/*.jsonl.gz')").fetchall()
    return [json.loads(line) for line, in lines]


def read(connection, reader, path):
    if reader == "pyiceberg":
        return read_with_pyiceberg(path)
    if reader == "read_ndjson_objects":
        return read_json_lines(connection, path)
    source = {
        "iceberg_scan": f"iceberg_scan('{path}')",
        "read_parquet": f"read_parquet('{path}/*/*/*.parquet', union_by_name = true, hive_partitioning = false)",
    }[reader]
    if path.startswith("http://"):
        url, name = path.rsplit("/", 1)
        connection.execute(f"ATTACH IF NOT EXISTS '' AS lake (TYPE iceberg, ENDPOINT '{url}', AUTHORIZATION_TYPE 'none')")
        source = f"lake.{name}"
    return rows_of(connection.execute(f"SELECT * FROM {source}").to_arrow_table())


def main(mode, *arguments):
    connection = connect()
    if mode == "-c":
        connection.sql(arguments[0]).show(max_width=1000)
        return
    for argument in arguments:
        rows = read(connection, *argument.split(":", 1))
        print(json.dumps(sorted(rows, key=lambda row: (row["_kafka"]["partition"], row["_kafka"]["offset"]))))


main(*sys.argv[1:])
