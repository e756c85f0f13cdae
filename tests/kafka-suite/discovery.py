# SPDX-License-Identifier: Apache-2.0
"""Finds the test classes that start brokers, by reading the class files in Kafka's test jars."""
import re
import struct
import zipfile
from typing import NamedTuple

TEST_JAR = re.compile(r"(.+)-(\d[\d.]+)-test(-fixtures)?\.jar")
STARTS_BROKERS = re.compile(
    rb"/(api/Cluster(Tests?|Template);|KafkaClusterTestKit|QuorumTestHarness|Embedded(KafkaCluster|Connect))"
)
DECLARES_TESTS = re.compile(rb"Lorg/[\w/]+/(Test|ParameterizedTest|RepeatedTest|Cluster(Tests?|Template));")
# Classes of these artifacts that the newest version lacks were merged into others, and must not count twice.
SUPERSEDED_ARTIFACTS = {"kafka-tools", "kafka-storage"}
# Classes of the previous version that only share their name with a class of the newest one.
UNRELATED = re.compile(r"\.(clients|quota)\.(\w+\.)?(ConsumerBounce|DeleteTopic|CustomQuotaCallback)Test$")
# Sizes of the constant pool's entries by tag, except for strings (JVM specification, section 4.4).
ENTRY_BYTES = {3: 4, 4: 4, 5: 8, 6: 8, 7: 2, 8: 2, 9: 4, 10: 4, 11: 4, 12: 4, 15: 3, 16: 2, 17: 4, 18: 4}
UTF8, LONG, DOUBLE = 1, 5, 6
ABSTRACT = 0x400


class TestClass(NamedTuple):
    name: str
    artifact: str
    version: str
    # The name of the directory with the jars of this version.
    jars: str

    @property
    def simple_name(self):
        return self.name.rpartition(".")[2]

    def matches(self, pattern):
        """Whether the regex matches the whole name, with or without the leading packages."""
        return bool(re.fullmatch(rf"(.*\.)?({pattern})", self.name))


def read_header(code):
    """Returns whether the class is abstract, and the name of its superclass."""
    (count,) = struct.unpack_from(">H", code, 8)
    pool, position = [b""], 10
    while len(pool) < count:
        tag = code[position]
        size = 2 + struct.unpack_from(">H", code, position + 1)[0] if tag == UTF8 else ENTRY_BYTES[tag]
        pool += [code[position + 1 : position + 1 + size]] * (2 if tag in (LONG, DOUBLE) else 1)
        position += 1 + size
    flags, _, parent = struct.unpack_from(">HHH", code, position)
    return bool(flags & ABSTRACT), pool[int.from_bytes(pool[parent], "big")][2:].decode().replace("/", ".")


def scan(directory):
    """Returns the classes of one version that have tests and start brokers, possibly through a superclass."""
    classes = {}
    for path in sorted(directory.iterdir()):
        if jar_name := TEST_JAR.fullmatch(path.name):
            with zipfile.ZipFile(path) as jar:
                for entry in jar.namelist():
                    if re.search(r"[A-Za-z]\d*\.class$", entry):
                        name = entry.removesuffix(".class").replace("/", ".")
                        classes[name] = TestClass(name, jar_name[1], jar_name[2], directory.name), jar.read(entry)
    headers = {name: read_header(code) for name, (_, code) in classes.items()}

    def inherits(name, pattern):
        return name in classes and (pattern.search(classes[name][1]) or inherits(headers[name][1], pattern))

    return [
        test_class
        for name, (test_class, _) in classes.items()
        if not headers[name][0] and inherits(name, STARTS_BROKERS) and inherits(name, DECLARES_TESTS)
    ]


def discover(jars):
    """Returns the newest version of each class. Classes move between packages, so their simple names are compared."""
    newest = scan(jars / "suite-newest")
    names = {one.simple_name for one in newest}
    previous = [one for one in scan(jars / "suite-previous") if one.artifact not in SUPERSEDED_ARTIFACTS]
    return sorted(newest + [one for one in previous if one.simple_name not in names or UNRELATED.search(one.name)])
