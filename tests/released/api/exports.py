"""Finds the public paths of crates in rustdoc JSON, and follows re-exports into the other crates of the workspace.

A crate is documented only when one of its items is needed.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from toolchain import Build, Json


@dataclass(frozen=True)
class Definition:
    """Identifies an item across crates. The path can include private modules."""

    kind: str
    path: tuple[str, ...]


@dataclass
class Item:
    """An item, with the JSON of the crate that its IDs refer to."""

    crate: Json
    json: Json

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        return self.json["inner"][self.kind]

    @property
    def name(self) -> str:
        name = str(self.json["name"])
        return f"r#{name}" if name in ("type", "match", "move", "ref", "in", "for", "if", "else", "use", "gen", "final") else name

    @property
    def is_hidden(self) -> bool:
        return "doc(hidden)" in str(self.json["attrs"])

    @property
    def shape(self) -> str:
        """Whether a struct or variant is "unit", "tuple" or "named"."""
        kind = self.inner["kind"]
        return "unit" if isinstance(kind, str) else "tuple" if "tuple" in kind else "named"

    @property
    def fields(self) -> list["Item"]:
        """The public fields of a struct or variant."""
        if self.shape == "unit":
            return []
        [body] = self.inner["kind"].values()
        return self.children(body if self.shape == "tuple" else body["fields"])

    @property
    def is_exhaustive(self) -> bool:
        """Whether another crate can list all fields of this struct or variant, or all variants of this enum."""
        if "non_exhaustive" in self.json["attrs"]:
            return False
        if self.kind == "enum" or self.shape == "unit":
            return True
        [body] = self.inner["kind"].values()
        return None not in body if self.shape == "tuple" else not body["has_stripped_fields"]

    def children(self, ids: list[int | None]) -> list["Item"]:
        return [Item(self.crate, self.crate["index"][str(child)]) for child in ids if child is not None]

    def definition(self, item_id: int) -> Definition:
        summary = self.crate["paths"].get(str(item_id), {"kind": "private", "path": [""]})
        return Definition(summary["kind"], tuple(summary["path"]))


@dataclass
class Export:
    path: str
    definition: Definition
    is_hidden: bool
    is_deprecated: bool


class Api:
    def __init__(self, build: Build, roots: list[str]) -> None:
        self.build = build
        self.documented: dict[str, dict[Definition, Item]] = {}
        self.impls: list[Item] = []
        # Re-exports that would also export whatever is added to their source.
        self.wildcards: set[str] = set()
        self.exports = [export for root in roots for export in self.walk(Export(root, Definition("module", (root,)), False, False))]

    def item(self, definition: Definition) -> Item | None:
        """Returns None for an item of a third-party crate."""
        name = definition.path[0]
        if name not in self.build.crates:
            return None
        if name not in self.documented:
            crate = self.build.document(name)
            items = [Item(crate, item) for item in crate["index"].values() if item["crate_id"] == 0]
            self.documented[name] = {item.definition(item.json["id"]): item for item in items}
            self.impls += [item for item in items if item.kind == "impl" and not item.inner["blanket_impl"]]
        return self.documented[name][definition]

    def walk(self, export: Export) -> Iterator[Export]:
        yield export
        if export.definition.kind == "module" and (module := self.item(export.definition)):
            for member in self.members(module, export).values():
                yield from self.walk(member)

    def members(self, module: Item, parent: Export) -> dict[tuple[str, str], Export]:
        """The public names in a module, by name and namespace. Explicit names shadow those of a glob."""
        explicit, globbed = {}, {}
        for child in module.children(module.inner["variants" if module.kind == "enum" else "items"]):
            named = child.inner if child.kind == "use" else child.json
            definition = child.definition(named["id"])
            if named.get("is_glob"):
                self.wildcards.add(f"{parent.path} re-exports {named['source']}::*")
                is_local = str(named["id"]) in child.crate["index"]
                if source := child.children([named["id"]])[0] if is_local else self.item(definition):
                    globbed.update(self.members(source, parent))
                continue
            if child.kind == "extern_crate" or (child.kind == "use" and definition.kind == "module"):
                self.wildcards.add(f"{parent.path} re-exports the module {named.get('source', named['name'])}")
            namespace = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}.get(definition.kind, "type")
            explicit[named["name"], namespace] = Export(
                f"{parent.path}::{named['name']}", definition, parent.is_hidden or child.is_hidden, parent.is_deprecated or bool(child.json["deprecation"])
            )
        return globbed | explicit
