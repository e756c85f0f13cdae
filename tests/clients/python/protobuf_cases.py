# SPDX-License-Identifier: Apache-2.0
"""usage: protobuf_cases.py generate FILE COUNT | verify ANSWERS

`generate` prints a line of JSON for FILE, for a file with all well-known types, and for COUNT random files: the text, protoc's
descriptor, and random records with their JSON. `verify` reads these lines with Odradek's texts, descriptors and records added.
"""
import base64
import importlib
import json
import math
import pathlib
import random
import re
import sys
import tempfile

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.type import money_pb2
from grpc_tools import protoc

INCLUDES = [pathlib.Path(protoc.__file__).parent / "_proto", pathlib.Path(money_pb2.__file__).parents[2]]
KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
WELL_KNOWN = {
    "protobuf": "any api descriptor duration empty field_mask source_context struct timestamp type wrappers",
    "type": "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money month"
    " phone_number postal_address quaternion timeofday",
}
random.seed(48)


def well_known_file():
    modules = [f"google.{package}.{name}_pb2" for package, names in WELL_KNOWN.items() for name in names.split()]
    files = [importlib.import_module(module).DESCRIPTOR for module in modules]
    types = [t.full_name for file in files for t in [*file.message_types_by_name.values(), *file.enum_types_by_name.values()]]
    imports = "".join(f'import "{file.name}";' for file in files)
    return f"syntax = 'proto2'; {imports} message M {{ {''.join(f'optional {t} f{i} = {i};' for i, t in enumerate(types, 1))} }}"


def random_file():
    syntax = random.choice(["proto2", "proto3"])
    types = [*KEYS, "float", "double", "bytes", "E", "A", "p.B", ".p.B.D", "A.C"]

    def message(name, *nested):
        numbers = iter(random.sample([*range(1, 30), 2047, 2048, 2**29 - 1], 30))

        def field(prefix, options=""):
            number = next(numbers)
            return f"{prefix} field_no{number} = {number}{options};"

        labels = ["optional", "repeated", "" if syntax == "proto3" else "optional"]
        parts = [field(f"{random.choice(labels)} {random.choice(types)}") for _ in range(random.randrange(8))]
        parts += [field(f"map<{random.choice(KEYS)}, {random.choice(types)}>") for _ in range(random.randrange(2))]
        parts += [field(f"repeated {random.choice(KEYS[:-1])}", f" [packed = {random.choice(['true', 'false'])}]"), *nested]
        for index in range(random.randrange(3)):
            parts.append(f"oneof choice{index} {{ {field(random.choice(types))} {field(random.choice(types))} }}")
        random.shuffle(parts)
        return f"message {name} {{ {' '.join(parts)} }}"

    messages = message("A", message("C")) + message("B", message("C"), message("D"))
    return f'syntax = "{syntax}"; package p; enum E {{ ZERO = 0; MINUS = -1; MANY = 300; }} {messages}'


def compile_file(text):
    """The descriptor of the text, and a pool with it and its imports."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        (folder / "default").write_text(text, encoding="utf-8")
        includes = [f"-I{path}" for path in [folder, *INCLUDES]]
        assert protoc.main(["protoc", *includes, "--include_imports", f"-o{folder}/out", "default"]) == 0, text
        files = descriptor_pb2.FileDescriptorSet.FromString((folder / "out").read_bytes()).file
    pool = descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    return files[-1], pool


def message_class(pool, name):
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def integer(low, high):
    return random.choice([low, high, 0, 1, random.randint(low, high)])


def scalar(field):
    if field.enum_type:
        is_open = not field.enum_type.is_closed and field.enum_type.name != "NullValue"
        return random.choice([value.number for value in field.enum_type.values] + [77] * is_open)
    if field.type == field.TYPE_BYTES:
        return random.randbytes(random.randrange(5))
    special = [0.0, -0.0, 1e-7, 3e38, math.inf, -math.inf, math.nan]
    return {
        field.CPPTYPE_STRING: lambda: "".join(random.choices('a"\\\n\0é😀', k=random.randrange(4))),
        field.CPPTYPE_BOOL: lambda: random.random() < 0.5,
        field.CPPTYPE_FLOAT: lambda: random.choice([random.choice(special), random.randrange(99999) / 100]),
        field.CPPTYPE_DOUBLE: lambda: random.choice([random.choice(special), random.random() * 10 ** random.randint(-99, 99)]),
        field.CPPTYPE_INT32: lambda: integer(-(2**31), 2**31 - 1),
        field.CPPTYPE_INT64: lambda: integer(-(2**63), 2**63 - 1),
        field.CPPTYPE_UINT32: lambda: integer(0, 2**32 - 1),
        field.CPPTYPE_UINT64: lambda: integer(0, 2**64 - 1),
    }[field.cpp_type]()


def fill(message, depth=0):
    message.SetInParent()
    pool, name = message.DESCRIPTOR.file.pool, message.DESCRIPTOR.name
    nanos, sign = random.choice([0, 120_000_000, 1000, 999_999_999]), random.choice([1, -1])
    if name == "Timestamp":
        message.seconds, message.nanos = integer(-62135596800, 253402300799), nanos
    elif name == "Duration":
        message.seconds, message.nanos = sign * integer(0, 315576000000), sign * nanos
    elif name == "FieldMask":
        message.paths.extend(random.sample(["a", "order_id", "a.b_c"], random.randrange(3)))
    elif name == "Value":
        json_format.ParseDict(random.choice([None, 1.5, "x", False, [], {}, {"a": [None, {"b": 0}]}]), message)
    elif name == "Any":
        packed = random.choice(["type.Date", "protobuf.Duration", "protobuf.Any", "protobuf.Empty"])
        message.Pack(fill(message_class(pool, f"google.{packed}")(), depth + 1))
    else:
        for field in [*message.DESCRIPTOR.fields, *sorted(pool.FindAllExtensions(message.DESCRIPTOR), key=lambda f: f.number)]:
            if field.is_required or random.random() < 0.8 - depth / 4:
                fill_field(message, field, depth + 1)
    return message


def fill_field(message, field, depth):
    target = message.Extensions[field] if field.is_extension else getattr(message, field.name)
    for _ in range(random.randrange(3) if field.is_repeated else 1):
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, value = field.message_type.fields
            if value.message_type:
                target[scalar(key)].CopyFrom(fill(message_factory.GetMessageClass(value.message_type)(), depth))
            else:
                target[scalar(key)] = scalar(value)
        elif field.message_type:
            fill(target.add() if field.is_repeated else target, depth)
        elif field.is_repeated:
            target.append(scalar(field))
        else:
            setattr(message, field.name, scalar(field))


def paths(messages, scope, indexes):
    for index, message in enumerate(messages):
        name = f"{scope}.{message.name}".lstrip(".")
        if not message.options.map_entry:
            yield name, [*indexes, index]
            yield from paths(message.nested_type, name, [*indexes, index])


def generate(text, may_merge):
    file, pool = compile_file(text)
    records = []
    for name, indexes in random.choices(list(paths(file.message_type, file.package, [])), k=20):
        cls = message_class(pool, name)
        # Two messages in a row are one message, merged.
        data = b"".join(fill(cls()).SerializeToString(deterministic=True) for _ in range(random.randint(1, 1 + may_merge)))
        value = json_format.MessageToJson(
            cls.FromString(data), preserving_proto_field_name=True, always_print_fields_with_no_presence=True,
            descriptor_pool=pool, indent=None,
        )
        prefix = [0] if indexes == [0] else [2 * number for number in [len(indexes), *indexes]]
        records.append({"message": name, "bytes": [*prefix, *data], "prefix": len(prefix), "json": value})
    print(json.dumps({"text": text, "descriptor": base64.b64encode(file.SerializeToString()).decode(), "records": records}))


def comparable(file, pool):
    """The descriptor with its custom options parsed and all JSON names, and without the order of fields and nested messages."""
    if "google/protobuf/descriptor.proto" in file.dependency:
        message_factory.GetMessageClassesForFiles(["default"], pool)
        file = message_class(pool, "google.protobuf.FileDescriptorProto").FromString(file.SerializeToString())
    pending = list(file.message_type)
    for message in pending:
        message.field.sort(key=lambda field: field.number)
        message.nested_type.sort(key=lambda nested: nested.name)
        pending.extend(message.nested_type)
    for field in [*file.extension, *(field for message in pending for field in [*message.field, *message.extension])]:
        field.json_name = field.json_name or re.sub("_+(.?)", lambda match: match[1].upper(), field.name)
    return str(file)


def verify(case):
    file, pool = compile_file(case["text"])
    expected = comparable(file, pool)
    serialized = [descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text)) for text in case["serialized"]]
    for ours in [compile_file(case["canonical"])[0], *serialized]:
        assert comparable(ours, pool) == expected, f"{comparable(ours, pool)}\ninstead of\n{expected}"
    compile_file(case["normalized"])
    for record in case["records"]:
        cls, start = message_class(pool, record["message"]), record["prefix"]
        theirs, ours = (
            (record[key][:start], cls.FromString(bytes(record[key][start:])).SerializeToString(deterministic=True))
            for key in ["bytes", "encoded"]
        )
        assert ours == theirs, f"{case['text']}\n{record}"


content = pathlib.Path(sys.argv[2]).read_text(encoding="utf-8")
if sys.argv[1] == "generate":
    generate(content, True)
    generate(well_known_file(), False)
    for _ in range(int(sys.argv[3])):
        generate(random_file(), True)
else:
    for line in content.splitlines():
        verify(json.loads(line))
