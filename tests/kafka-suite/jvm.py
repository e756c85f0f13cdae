# SPDX-License-Identifier: Apache-2.0
"""Compiles the Java part of the runner, and controls the JVMs that run the tests."""
import contextlib
import hashlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from pathlib import Path

HERE = Path(__file__).resolve().parent
# The tests mostly wait, so the optimising compiler, parallel collectors and bytecode verification would only cost CPU.
CHEAP_JVM = [
    "-XX:TieredStopAtLevel=1",
    "-XX:ReservedCodeCacheSize=160m",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-XX:-PrintWarnings",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
]
# Kafka's tests have timeouts of up to ten minutes.
SILENCE_TIMEOUT_S = 660
# As in DevCluster.java.
PORTS_PER_WORKER = 256
# One of Mockito's own assertions fails if a test's mocks and the runner's stubs come from different mock makers.
ASSERTIONS = ["-ea", "-da:org.mockito..."]


def source_hash():
    return hashlib.sha256(b"".join(path.read_bytes() for path in sorted(HERE.glob("java/*/*.java")))).hexdigest()[:16]


def build(jars, is_control):
    """Returns the class path for the tests in the directory `jars`. Our classes come first, and so replace Kafka's."""
    brokers = "kafka" if is_control else "odradek"
    classes = jars.with_name(f"{jars.name}-{brokers}-{source_hash()}")
    libraries = ":".join(map(str, sorted(jars.glob("*.jar"))))
    if not classes.exists():
        with tempfile.TemporaryDirectory(dir=jars.parent) as temporary:
            new = Path(temporary, "classes")
            sources = HERE.glob("java/worker/*.java" if is_control else "java/*/*.java")
            compiler = ["javac", *(f"-J{flag}" for flag in CHEAP_JVM), "-proc:none", "-nowarn"]
            environment = os.environ | {"CLASSPATH": f"{new}:{libraries}"}
            subprocess.run([*compiler, "-d", new, *sources], env=environment, check=True)
            subprocess.run(["java", *CHEAP_JVM, "suite.Patches", new, brokers], env=environment, check=True)
            (new / "META-INF/services").mkdir(parents=True)
            (new / "META-INF/services/org.junit.jupiter.api.extension.Extension").write_text("suite.Worker\n")
            new.rename(classes)
    return f"{classes}:{libraries}"


class Worker:
    """A JVM that runs one class after the other, so that it loads and compiles Kafka's clients only once."""

    def __init__(self, class_path, slot, options):
        self.class_path = class_path
        self.is_reusable = True
        self.directory = tempfile.mkdtemp(prefix="suite-")
        properties = {
            "suite.program": options.program,
            "suite.port": options.port + slot * PORTS_PER_WORKER,
            "suite.tiered": options.tiered,
            "suite.level": options.log_level,
            "suite.clientLevel": options.client_log_level,
            "java.io.tmpdir": self.directory,
            "log4j2.configurationFile": HERE / "log4j2.properties",
        }
        flags = [f"-D{name}={value}" for name, value in properties.items() if value]
        # `odradek dev` would take KAFKA_* variables as settings.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
        with open(options.out / f"worker-{slot}.log", "a") as log:
            self.process = subprocess.Popen(
                ["java", *CHEAP_JVM, *ASSERTIONS, "-Xms256m", "-Xmx2g", *flags, "suite.Worker"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd=self.directory,
                env=environment | {"CLASSPATH": class_path},
                errors="replace",
                start_new_session=True,
            )

    def run(self, name, only, done):
        """Yields the events of a class (Worker.java). If the JVM exits or hangs, there is no event `end`."""
        self.is_reusable = False
        with contextlib.suppress(BrokenPipeError):
            print(json.dumps({"name": name, "only": only, "done": done}), file=self.process.stdin, flush=True)
        while line := self.read_line():
            # The JVM itself also writes to stdout.
            if line.startswith('{"'):
                event = json.loads(line)
                self.is_reusable = event.get("reusable", False)
                yield event

    def read_line(self):
        watchdog = threading.Timer(SILENCE_TIMEOUT_S, self.kill)
        watchdog.start()
        try:
            return self.process.stdout.readline()
        finally:
            watchdog.cancel()

    def kill(self):
        """Also kills the brokers, which are in the JVM's process group."""
        if self.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def close(self):
        self.kill()
        self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)
