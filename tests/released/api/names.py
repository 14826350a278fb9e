"""Chooses the path by which the consumer refers to a type or trait."""

from collections.abc import Iterator

from exports import Api, Definition
from toolchain import Json

# Private modules of dependencies whose items no ancestor re-exports, and their public paths.
PUBLIC_MODULES = {"rustls::crypto::signer": "rustls::sign"}


def mentioned_ids(node: Json) -> Iterator[int]:
    if isinstance(node, dict):
        if "path" in node and "id" in node:
            yield node["id"]
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from mentioned_ids(child)


def candidates(definition: Definition) -> list[str]:
    """Rustdoc gives the module that defines an item. If it is private, one of its ancestors usually re-exports the item."""
    crate, *modules, name = definition.path
    if module := PUBLIC_MODULES.get("::".join([crate, *modules])):
        return [f"{module}::{name}"]
    crate = "std" if crate in ("core", "alloc") else crate
    return ["::".join([crate, *modules[:depth], name]) for depth in range(len(modules) + 1)]


def public_names(api: Api) -> dict[Definition, str]:
    """No name goes through an inner crate, so that items can move between them."""
    items = [item for export in api.exports if (item := api.item(export.definition))]
    foreign = set()
    for owner in {id(item.crate): item for item in items}.values():
        mentioned = {owner.definition(item_id) for item_id in set(mentioned_ids(owner.crate["index"]))}
        foreign |= {definition for definition in mentioned if definition.kind != "private" and definition.path[0] not in api.build.crates}
    guesses = [(definition, path) for definition in foreign for path in candidates(definition)]
    errors = api.build.errors([f"use {path} as _;" for _, path in guesses])
    names = {definition: path for index, (definition, path) in enumerate(guesses) if index not in errors}
    for export in sorted(api.exports, key=lambda export: (export.is_hidden, export.is_deprecated, export.path.count("::"), export.path)):
        names.setdefault(export.definition, export.path)
    return names
