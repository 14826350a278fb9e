"""Prints a CycloneDX SBOM of a binary that was built from this checkout on this machine, or of the image with a shell.

The crates come from `cargo tree`, because Cargo.lock also lists those of tests, other platforms and disabled features.
"""

import argparse
import hashlib
import json
import platform
import subprocess
import tomllib
from email.parser import HeaderParser
from pathlib import Path
from typing import Any
from urllib.parse import quote

ROOT = Path(__file__).resolve().parent.parent
Component = dict[str, Any]


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def component(kind: str, name: str, version: str, qualifiers: str = "") -> Component:
    purl = f"pkg:{kind}/{quote(name)}@{quote(version, safe=':')}{qualifiers}"
    return {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}


def crates() -> tuple[list[Component], dict[str, set[str]]]:
    """The crates in the binary, beginning with its own, and the direct dependencies of each."""
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(crate["name"], crate["version"]): crate.get("checksum") for crate in locked}
    tree = output("cargo", "tree", "--locked", "--color=never", "-p", "minikv", "--edges=normal,no-proc-macro", "--prefix=depth", "--format=|{p}|{l}|")
    found: dict[str, Component] = {}
    edges: dict[str, set[str]] = {}
    ancestors: list[str] = []
    for line in tree.splitlines():
        depth, package, licenses, _ = line.split("|")
        name, version = package.split()[:2]
        version = version.removeprefix("v")
        checksum = checksums[name, version]
        # The workspace's crates are not in a registry, where their names may belong to other projects.
        crate = component("cargo" if checksum else "generic", name, version)
        if checksum:
            crate["hashes"] = [{"alg": "SHA-256", "content": checksum}]
        if licenses:
            crate["licenses"] = [{"expression": " OR ".join(part.strip() for part in licenses.split("/"))}]
        purl = crate["purl"]
        found[purl] = crate
        edges.setdefault(purl, set())
        del ancestors[int(depth) :]
        if ancestors:
            edges[ancestors[-1]].add(purl)
        ancestors.append(purl)
    return list(found.values()), edges


def system_package(status: str) -> Component:
    fields, system = HeaderParser().parsestr(status), platform.freedesktop_os_release()
    source = fields.get("Source", fields["Package"]).split()[0]
    qualifiers = f"?arch={fields['Architecture']}&distro={system['ID']}-{system.get('VERSION_ID', 'unstable')}&upstream={quote(source)}"
    return component(f"deb/{system['ID']}", fields["Package"], fields["Version"], qualifiers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--image", type=Path, help="the directory that docker/shell-files.sh has filled")
    args = parser.parse_args()

    (subject, *components), edges = crates()
    subject |= {"type": "application", "hashes": [{"alg": "SHA-256", "content": hashlib.sha256(args.binary.read_bytes()).hexdigest()}]}
    # libc6-dev has the static C library.
    libc = "libc6-dev:" + output("dpkg", "--print-architecture").strip()
    runtimes = [component("generic", "rust-std", output("rustc", "--version").split()[1]), system_package(output("dpkg", "-s", libc))]
    components += runtimes
    edges[subject["purl"]] |= {runtime["purl"] for runtime in runtimes}
    if args.image:
        contents = [subject, *(system_package(file.read_text()) for file in (args.image / "var/lib/dpkg/status.d").iterdir())]
        components += contents
        subject = component("generic", "minikv-shell", subject["version"]) | {"type": "container"}
        edges[subject["purl"]] = {item["purl"] for item in contents}
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": subject},
        "components": sorted(components, key=lambda item: item["purl"]),
        "dependencies": [{"ref": purl, "dependsOn": sorted(edges[purl])} for purl in sorted(edges)],
    }
    print(json.dumps(document, indent=2))


if __name__ == "__main__":
    main()
