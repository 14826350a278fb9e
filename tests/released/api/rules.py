"""The rules for the public API. Each function returns its violations."""

from consumer import PATH
from exports import Api
from toolchain import Build


def label(line: str) -> str:
    return line.partition(" // ")[2]


def breaks(build: Build, consumer: list[str]) -> list[str]:
    return [f"{label(consumer[index])}: {error}" for index, error in build.errors(consumer).items()]


def wildcards(api: Api) -> list[str]:
    return [f"{wildcard}: list the items instead" for wildcard in sorted(api.wildcards)]


def new_exhaustive_types(api: Api, consumer: list[str]) -> list[str]:
    """A new name for a released type is not a new type."""
    labels = set(map(label, consumer))
    released = {export.definition for export in api.exports if PATH + export.path in labels}
    violations = []
    for export in api.exports:
        definition = export.definition
        if export.is_hidden or definition.kind not in ("struct", "enum", "type_alias"):
            continue
        while definition not in released and (item := api.item(definition)):
            if item.kind == "type_alias" and "resolved_path" in item.inner["type"]:
                definition = item.definition(item.inner["type"]["resolved_path"]["id"])
                continue
            if item.kind in ("struct", "enum") and item.is_exhaustive and not item.is_hidden:
                violations.append(f"{export.path} is new: mark it #[non_exhaustive], or do not export it")
            break
    return violations
