#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Prints what a release consists of: the crates in its programs, and the packages of Debian in its images.

usage: tools/release/components.py licences PROGRAM         the licence texts of the crates in a program
       tools/release/components.py debian-licences ROOT     those of the packages in the root folder of an image
       tools/release/components.py sbom ROOTS REGISTRY      the SBOM in CycloneDX 1.5; ROOTS has the root folders

For a cross build, CARGO_BUILD_TARGET is Rust's target, and ODRADEK_SYSTEM is the directory of `tools/setup/tool debian-arm64`.
"""

import functools
import json
import os
import platform
import re
import subprocess
import sys
import tomllib
import uuid
from datetime import datetime, timezone
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
SYSTEM = Path(os.environ.get("ODRADEK_SYSTEM") or "/").resolve()
PROGRAMS = ("odradek", "odradek-broker", "odradek-operator")
# Each image with its program.
IMAGES = {program: program for program in PROGRAMS} | {"odradek-dev": "odradek"}
# As in tools/release/programs: the programs are compiled together, so they share the features of their dependencies.
CARGO_OPTIONS = ("--locked", "--features", "odradek/capture,odradek/cloud,odradek/jemalloc")
# The packages whose data tools/release/dist copies into each image.
DATA_PACKAGES = ("ca-certificates", "tzdata")
LICENCE_FILE = re.compile(r"(?i)(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|c|h|go|py|sh|toml)$)")
# Cargo may have to download the crates, which takes a minute.
COMMAND_TIMEOUT_S = 600


def output(*command):
    return subprocess.run(
        command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True, timeout=COMMAND_TIMEOUT_S
    ).stdout


# === crates; each is a pair of name and version ===


@functools.cache
def target():
    return os.environ.get("CARGO_BUILD_TARGET") or output("rustc", "--print", "host-tuple").strip()


@functools.cache
def manifests():
    """Maps each crate to what its Cargo.toml says."""
    metadata = json.loads(output("cargo", "metadata", "--format-version=1", "--filter-platform", target(), *CARGO_OPTIONS))
    return {(package["name"], package["version"]): package for package in metadata["packages"]}


@functools.cache
def dependencies():
    """Maps each linked crate to its direct dependencies. Macros and the dependencies of build scripts are not linked."""
    selection = [f"--package={program}" for program in PROGRAMS]
    options = ["--edges=normal,no-proc-macro", "--prefix=depth", "--color=never", "--target", target()]
    graph, parents = {}, []
    for line in filter(None, output("cargo", "tree", *options, *selection, *CARGO_OPTIONS).splitlines()):
        depth, name, version = re.match(r"(\d+)(\S+) v(\S+)", line).groups()
        del parents[int(depth) :]
        graph.setdefault((name, version), set())
        if parents:
            graph[parents[-1]].add((name, version))
        parents.append((name, version))
    return graph


def program_crate(program):
    return next(crate for crate in dependencies() if crate[0] == program)


def linked_crates(program):
    found, waiting = set(), [program_crate(program)]
    while waiting:
        new = dependencies()[waiting.pop()] - found
        found |= new
        waiting.extend(new)
    return sorted(found)


def licence_expression(crate):
    # Old crates write "MIT/Apache-2.0".
    return re.sub(r"\s*/\s*", " OR ", manifests()[crate]["license"])


def licence_texts(crate):
    """Returns the licence files of a crate, with those of the C libraries that it contains."""
    folder = Path(manifests()[crate]["manifest_path"]).parent
    files = sorted(path for path in folder.rglob("*") if LICENCE_FILE.match(path.name) and path.is_file())
    if files:
        return [path.read_text("utf-8", "replace").strip() for path in files]
    if "Apache-2.0" not in licence_expression(crate).split(" OR "):
        sys.exit(f"the crate {crate[0]} has no licence file, and the text in LICENSE does not apply to it")
    return ["These crates have no licence file. They are used under Apache-2.0, whose text is in LICENSE."]


def print_sections(sections):
    for title, text in sections:
        print("=" * 100, title, "=" * 100, text, "", sep="\n")


def licences(program):
    crates_of_text = {}
    for crate in linked_crates(program):
        if manifests()[crate]["source"]:
            for text in dict.fromkeys(licence_texts(crate)):
                crates_of_text.setdefault(text, []).append(f"{crate[0]} {crate[1]} ({licence_expression(crate)})")
    print(f"The program {program} contains these crates. RUST-LICENSES.html is about Rust's standard library.\n")
    print_sections(("\n".join(crates), text) for text, crates in crates_of_text.items())


# === packages of Debian ===


def dpkg_query(*arguments):
    return output("dpkg-query", f"--admindir={SYSTEM / 'var/lib/dpkg'}", *arguments)


def debian_packages(image_root):
    """Returns the names of the packages that have files in the root folder of an image."""
    libraries = [(SYSTEM / path.relative_to(image_root)).resolve() for path in Path(image_root).rglob("*.so*")]
    # A package lists a library below /lib or below /usr/lib.
    patterns = [f"*/{str(library.relative_to(SYSTEM)).removeprefix('usr/')}" for library in libraries]
    # The shell and the tools of odradek-dev. Its link /bin/sh is not that of Debian.
    patterns += [f"*/bin/{path.name}" for path in Path(image_root).glob("bin/*") if not path.is_symlink()]
    owners = {line.split(":")[0] for line in dpkg_query("--search", *patterns).splitlines()}
    return sorted(owners.union(DATA_PACKAGES))


def debian_licences(image_root):
    texts = {name: Path(SYSTEM, "usr/share/doc", name, "copyright").read_text("utf-8") for name in debian_packages(image_root)}
    referenced = re.findall(r"/usr/share/common-licenses/[\w.-]*\w", "".join(texts.values()))
    texts |= {path: Path(path).read_text("utf-8") for path in sorted(referenced) if Path(path).is_file()}
    print("The image contains unchanged files of these packages of Debian. The SBOM has their versions.\n")
    print_sections(texts.items())


# === SBOM ===


def crate_reference(crate):
    return f"{crate[0]}@{crate[1]}"


def crate_component(crate, checksum):
    name, version = crate
    component = {
        "bom-ref": crate_reference(crate),
        "type": "application" if name in PROGRAMS else "library",
        "name": name,
        "version": version,
        "licenses": [{"expression": licence_expression(crate)}],
    }
    # The crates of this repository are in no registry.
    if checksum:
        component["purl"] = f"pkg:cargo/{name}@{quote(version)}"
        component["hashes"] = [{"alg": "SHA-256", "content": checksum}]
    return component


def debian_component(name):
    fields = "${Version} ${Architecture} ${source:Package}\n"
    version, architecture, source = dpkg_query("--show", f"--showformat={fields}", name).split()[:3]
    system = platform.freedesktop_os_release()
    qualifiers = f"arch={architecture}&distro={system['ID']}-{system['VERSION_ID']}&upstream={source}"
    purl = f"pkg:deb/{system['ID']}/{name}@{quote(version, safe=':')}?{qualifiers}"
    return {"bom-ref": f"deb/{name}", "type": "library", "name": name, "version": version, "purl": purl}


def sbom(roots, registry):
    version = program_crate(PROGRAMS[0])[1]
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text("utf-8"))["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    components = [crate_component(crate, checksums[crate]) for crate in dependencies()]
    edges = {crate_reference(crate): set(map(crate_reference, direct)) for crate, direct in dependencies().items()}
    rust = {"version": output("rustc", "--version").split()[1], "licenses": [{"expression": "MIT OR Apache-2.0"}]}
    components.append({"bom-ref": "rust-std", "type": "library", "name": "rust-std", **rust})
    packages = {name: debian_packages(Path(roots, name)) for name in IMAGES}
    components.extend(map(debian_component, set().union(*packages.values())))
    for name, program in IMAGES.items():
        image, crate = f"image/{name}", crate_reference(program_crate(program))
        components.append({"bom-ref": image, "type": "container", "name": f"{registry}/{name}", "version": version})
        edges[crate].add("rust-std")
        edges[image] = {crate, *(f"deb/{package}" for package in packages[name])}
        edges.setdefault("release", set()).add(image)
    time = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), timezone.utc)
    commit = {"name": "odradek:commit", "value": output("git", "rev-parse", "HEAD").strip()}
    release = {"bom-ref": "release", "type": "application", "name": "Odradek", "version": version, "properties": [commit]}
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ"), "component": release},
        "components": sorted(components, key=lambda component: component["bom-ref"]),
        "dependencies": [{"ref": reference, "dependsOn": sorted(edges[reference])} for reference in sorted(edges)],
    }
    # Derived from the content, since a random number would differ between builds.
    document["serialNumber"] = uuid.uuid5(uuid.NAMESPACE_OID, json.dumps(document)).urn
    print(json.dumps(document, indent=2))


if __name__ == "__main__":
    sys.stdout.reconfigure(encoding="utf-8")
    match sys.argv[1:]:
        case ["licences", program] if program in PROGRAMS:
            licences(program)
        case ["debian-licences", image_root]:
            debian_licences(image_root)
        case ["sbom", roots, registry]:
            sbom(roots, registry)
        case _:
            sys.exit(__doc__)
