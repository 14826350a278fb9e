"""Writes the types, bounds and generics of rustdoc JSON as Rust. A type that has no public path becomes `_`."""

import re
from dataclasses import dataclass, replace

from exports import Definition, Item
from toolchain import Json


def is_nameable(rust: str) -> bool:
    return not re.search(r"(?<![\w'])_(?!\w)", rust)


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass(frozen=True)
class Generics:
    """Parameters, such as `'a`, `T` and `const N: usize`. All bounds are in the predicates."""

    parameters: tuple[str, ...] = ()
    predicates: tuple[str, ...] = ()

    def __add__(self, other: "Generics") -> "Generics":
        return Generics(self.parameters + other.parameters, self.predicates + other.predicates)

    @property
    def declaration(self) -> str:
        return angled(sorted(self.parameters, key=lambda parameter: not parameter.startswith("'")))

    @property
    def names(self) -> list[str]:
        return [parameter.removeprefix("const ").split(":")[0] for parameter in self.parameters]

    @property
    def turbofish(self) -> str:
        names = [name for name in self.names if not name.startswith("'")]
        return f"::{angled(names)}" if names else ""

    @property
    def where(self) -> str:
        return f" where {', '.join(self.predicates)}" if self.predicates else ""


@dataclass(frozen=True)
class Syntax:
    names: dict[Definition, str]
    item: Item
    self_type: str = "Self"
    elided: str = "'_"

    def lifetime(self, name: str | None) -> str:
        return name if name and name != "'_" else self.elided

    def type(self, node: Json) -> str:
        if node is None:
            return "()"
        [(kind, inner)] = node.items()
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.self_type if inner == "Self" else str(inner)
            case "primitive":
                return "!" if inner == "never" else str(inner)
            case "tuple":
                return f"({''.join(self.type(part) + ',' for part in inner)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                return f"&{self.lifetime(inner['lifetime'])} {'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"(impl {self.bounds(inner)})"
            case "dyn_trait":
                traits = [self.binder(trait) + self.path(trait["trait"]) for trait in inner["traits"]]
                lifetime = [self.lifetime(inner["lifetime"])] if inner["lifetime"] else []
                return "_" if "_" in traits else f"(dyn {' + '.join(traits + lifetime)})"
            case "function_pointer":
                return f"{self.binder(inner)}fn{self.call([node for _, node in inner['sig']['inputs']], inner['sig']['output'])}"
            case "qualified_path":
                owner = self.type(inner["self_type"])
                if inner["trait"]["path"] or not owner.isidentifier():
                    owner = f"<{owner} as {self.path(inner['trait'])}>"
                return f"{owner}::{inner['name']}{self.arguments(inner['args'])}"
        raise SystemExit(f"cannot write a type of the kind {kind}: add it to syntax.py")

    def path(self, node: Json) -> str:
        name = self.names.get(self.item.definition(node["id"]))
        return name + self.arguments(node["args"]) if name else "_"

    def call(self, inputs: list[Json], output: Json) -> str:
        scope = replace(self, elided="'_")
        return f"({', '.join(map(scope.type, inputs))}) -> {scope.type(output)}"

    def arguments(self, node: Json) -> str:
        if not node:
            return ""
        if "parenthesized" in node:
            return self.call(**node["parenthesized"])
        parts = []
        for argument in node["angle_bracketed"]["args"]:
            [(kind, inner)] = argument.items()
            parts.append(self.lifetime(inner) if kind == "lifetime" else self.type(inner) if kind == "type" else inner["expr"])
        for constraint in node["angle_bracketed"]["constraints"]:
            [(kind, inner)] = constraint["binding"].items()
            parts.append(constraint["name"] + (f" = {self.type(inner['type'])}" if kind == "equality" else f": {self.bounds(inner)}"))
        return angled(parts)

    def binder(self, node: Json) -> str:
        return f"for{angled([parameter['name'] for parameter in node['generic_params']])} " if node["generic_params"] else ""

    def bounds(self, nodes: list[Json]) -> str:
        parts = []
        for node in nodes:
            [(kind, inner)] = node.items()
            if kind == "trait_bound":
                parts.append(self.binder(inner) + "?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            elif kind == "outlives":
                parts.append(self.lifetime(inner))
            else:
                parts.append(f"use<{', '.join(captured.get('param') or self.lifetime(captured['lifetime']) for captured in inner)}>")
        return " + ".join(parts)

    def generics(self, node: Json) -> Generics:
        parameters, predicates = [], []
        for parameter in node["params"]:
            name, [(kind, inner)] = parameter["name"], parameter["kind"].items()
            if inner.get("is_synthetic") or name == "'_":
                continue
            parameters.append(f"const {name}: {self.type(inner['type'])}" if kind == "const" else name)
            if bounds := " + ".join(inner.get("outlives", [])) or self.bounds(inner.get("bounds", [])):
                predicates.append(f"{name}: {bounds}")
        for predicate in node["where_predicates"]:
            [(kind, inner)] = predicate.items()
            if kind == "bound_predicate":
                predicates.append(f"{self.binder(inner)}{self.type(inner['type'])}: {self.bounds(inner['bounds'])}")
            else:
                predicates.append(f"{inner['lifetime']}: {' + '.join(inner['outlives'])}")
        return Generics(tuple(parameters), tuple(predicates))
