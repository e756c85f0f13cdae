# SPDX-License-Identifier: Apache-2.0
"""Reads the capture's tables with real readers.

usage: readers.py -c SQL                  prints the result, as the program `duckdb` does
       readers.py --rows READER:PATH...   prints a line of JSON with the rows of each table, by partition and offset
"""
import base64
import datetime
import decimal
import json
import math
import pathlib
import sys
import sysconfig

import duckdb


def connect():
    """Installs the extensions that DuckDB would download, into the home directory, and leaves loading them to DuckDB."""
    connection = duckdb.connect(config={"threads": 1})
    packages = pathlib.Path(sysconfig.get_path("purelib"))
    for extension in packages.glob("duckdb_extension_*/extensions/*/*.duckdb_extension"):
        connection.execute(f"INSTALL '{extension}'")
    connection.execute("SET TimeZone = 'UTC'")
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


def read(connection, reader, path):
    if reader == "pyiceberg":
        from pyiceberg.table import StaticTable

        return StaticTable.from_metadata(f"file://{path}").scan().to_arrow()
    source = {
        "iceberg_scan": f"iceberg_scan('{path}')",
        "read_parquet": f"read_parquet('{path}/*/*/*.parquet', union_by_name = true, hive_partitioning = false)",
    }[reader]
    return connection.execute(f"SELECT * FROM {source}").to_arrow_table()


def main(mode, *arguments):
    connection = connect()
    if mode == "-c":
        connection.sql(arguments[0]).show(max_width=1000)
        return
    for argument in arguments:
        table = read(connection, *argument.split(":", 1))
        rows = [{field.name: spell(row[field.name], field.type) for field in table.schema} for row in table.to_pylist()]
        print(json.dumps(sorted(rows, key=lambda row: (row["_kafka"]["partition"], row["_kafka"]["offset"]))))


main(*sys.argv[1:])
