"""Runs rustc and rustdoc against the metadata files that clippy has built.

They are run directly, because cargo would rebuild dependencies for another package selection or for RUSTC_BOOTSTRAP.
"""

import json
import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = Any

# The same arguments as in .ci/run. With others, cargo would lint the workspace again.
CLIPPY = ["clippy", "--workspace", "--all-targets", "--locked", "--quiet", "--message-format=json-render-diagnostics", "--", "-D", "warnings"]
PRELUDE = '#![recursion_limit = "256"] fn any<T>() -> T { loop {} } '


@dataclass
class Crate:
    source: Path
    externs: dict[str, Path] = field(default_factory=dict)
    version: str = "0.0.0"


@dataclass
class Build:
    """The workspace's libraries, and the compiled files of them and of their dependencies."""

    crates: dict[str, Crate]
    libraries: dict[str, Path]
    scratch: Path

    def run(self, command: list[str], name: str, crate: Crate, **env: str) -> subprocess.CompletedProcess[str]:
        command = [*command, str(crate.source), "--edition=2024", "--crate-type=lib", f"--crate-name={name}", "--cap-lints=allow", f"--out-dir={self.scratch}"]
        command += [f"-Ldependency={directory}" for directory in {file.parent for file in self.libraries.values()}]
        command += [f"--extern={extern}={file}" for extern, file in crate.externs.items()]
        env |= {"CARGO_PKG_VERSION": crate.version, "CARGO_PKG_NAME": name, "CARGO_MANIFEST_DIR": str(crate.source.parent.parent)}
        return subprocess.run(command, env=os.environ | env, capture_output=True, text=True, check=False)

    def add(self, name: str, crate: Crate) -> None:
        """Compiles a library that cargo has not built."""
        result = self.run(["rustc", "--emit=metadata"], name, crate)
        if result.returncode:
            raise SystemExit(f"cannot compile {name}:\n{result.stderr}")
        self.crates[name] = crate
        self.libraries[name] = self.scratch / f"lib{name}.rmeta"

    def document(self, name: str) -> Json:
        """The rustdoc JSON of a crate without optional features."""
        result = self.run(["rustdoc", "-Zunstable-options", "--output-format=json", "--document-hidden-items"], name, self.crates[name], RUSTC_BOOTSTRAP="1")
        if result.returncode:
            raise SystemExit(f"cannot document {name}:\n{result.stderr}")
        return json.loads((self.scratch / f"{name}.json").read_bytes())

    def errors(self, lines: list[str]) -> dict[int, str]:
        """Compiles independent lines of Rust, and returns the error of each line that fails, by index."""
        source = self.scratch / "consumer.rs"
        modules = [f"mod m{index} {{ {line.partition('//')[0]} }}" for index, line in enumerate(lines)]
        errors: dict[int, str] = {}
        # An error hides those of later compiler passes, so repeat without the lines that failed.
        while True:
            source.write_text(PRELUDE + "\n".join("" if index in errors else module for index, module in enumerate(modules)))
            result = self.run(["rustc", "--emit=metadata", "--error-format=json"], "consumer", Crate(source, self.libraries))
            if not result.returncode:
                return dict(sorted(errors.items()))
            known = len(errors)
            for message in (json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")):
                for span in message["spans"]:
                    while span["expansion"]:
                        span = span["expansion"]["span"] | {"is_primary": span["is_primary"]}
                    if message["level"] == "error" and span["is_primary"] and span["file_name"] == str(source):
                        errors.setdefault(span["line_start"] - 1, message["message"])
            if len(errors) == known:
                raise SystemExit(f"cannot compile the consumer:\n{result.stderr}")


def cargo(root: Path, arguments: list[str]) -> list[Json]:
    result = subprocess.run(["cargo", *arguments], cwd=root, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        raise SystemExit(f"cannot read the API, because `cargo {arguments[0]}` failed")
    return [json.loads(line) for line in result.stdout.splitlines()]


def build_workspace(root: Path, scratch: Path) -> Build:
    files: dict[str, Path] = {}
    targets: dict[str, Json] = {}
    for message in cargo(root, CLIPPY):
        if message["reason"] != "compiler-artifact" or message["profile"]["test"]:
            continue
        file, kinds = Path(message["filenames"][0]), set(message["target"]["kind"])
        # A library that starts with an rlib was built for a macro or a build script.
        if file.suffix != ".rmeta" if "proc-macro" in kinds else file.suffix == ".rmeta" and kinds & {"lib", "rlib"}:
            files[message["package_id"]] = file
            targets[message["package_id"]] = message["target"]

    [metadata] = cargo(root, ["metadata", "--format-version=1", "--locked", "--filter-platform=host-tuple"])
    versions = {package["id"]: package["version"] for package in metadata["packages"]}
    build = Build({}, {targets[package]["name"]: file for package, file in sorted(files.items())}, scratch)
    for node in metadata["resolve"]["nodes"]:
        if node["id"] in metadata["workspace_members"] and node["id"] in files:
            externs = {dependency["name"]: files[dependency["pkg"]] for dependency in node["deps"] if dependency["pkg"] in files}
            target = targets[node["id"]]
            build.crates[target["name"]] = Crate(Path(target["src_path"]), externs, versions[node["id"]])
            # Of several versions of a dependency, use the workspace's.
            build.libraries |= externs
    return build
