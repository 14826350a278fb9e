"""Generates a program that uses an API in every way that a later version could break.

Each use is one independent line, which ends with a comment that says what it checks. The program is compiled but never run.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from exports import Api, Export, Item
from names import public_names
from syntax import Generics, Syntax, angled, is_nameable

PATH = "path "
UNCHECKED = "// unchecked: "


@dataclass
class Use:
    label: str
    code: str
    # Rustdoc does not say whether this holds, so the use is kept only if it compiles.
    is_guess: bool = False

    @property
    def line(self) -> str:
        return f"{self.code} // {self.label}"


def yields(generics: Generics, arguments: str, expression: str, expected: str, qualifier: str = "") -> str:
    """Requires an expression to have a type. The tuple prevents coercions."""
    head = f"{qualifier}fn f{generics.declaration}({arguments})"
    if expected == "!":
        return f"{head} -> !{generics.where} {{ {expression} }}"
    if is_nameable(expected):
        return f"{head} -> ({expected},){generics.where} {{ let r = ({expression},); r }}"
    return f"{head}{generics.where} {{ let r = ({expression},); let _: ({'_' if '(impl ' in expected else expected},) = r; }}"


def holds(generics: Generics, predicate: str) -> str:
    if not generics.parameters:
        return f"struct S where {predicate};"
    required = generics + Generics((), (predicate,))
    return f"fn g{required.declaration}(){required.where} {{}} fn f{generics.declaration}(){generics.where} {{ g{generics.turbofish}() }}"


def function_uses(syntax: Syntax, function: Item, label: str, callee: str, outer: Generics) -> Iterator[Use]:
    signature, header = function.inner["sig"], function.inner["header"]
    own = syntax.generics(function.inner["generics"])
    generics = outer + own
    types = [syntax.type(node) for _, node in signature["inputs"]]
    if types and signature["inputs"][0][0] == "self" and "&'_ " in types[0]:
        # The caller is not a method, so it has to spell out that the result borrows from `self`.
        types[0] = types[0].replace("&'_ ", "&'this ", 1)
        generics += Generics(("'this",))
        syntax = replace(syntax, elided="'this")
    arguments = ", ".join(f"a{index}: {rust}" for index, rust in enumerate(types) if is_nameable(rust))
    values = ", ".join(f"a{index}" if is_nameable(rust) else f"crate::any::<{rust}>()" for index, rust in enumerate(types))
    call, output = f"{callee}{own.turbofish}({values})", syntax.type(signature["output"])
    qualifier = "async " if header["is_async"] else "const " if header["is_const"] and "any::" not in values else ""
    yield Use(f"signature of {label}", yields(generics, arguments, call + ".await" * header["is_async"], output, qualifier))

    generics += Generics((), tuple(f"{name}: Send + Sync" for name in generics.parameters if name.isidentifier()))
    arguments = arguments.replace("(impl ", "(impl Send + Sync + ")
    # A future need not stay Sync, which a BoxFuture is not.
    is_future = header["is_async"] or output.startswith("(impl std::future::Future")
    for trait in ["Send"] if is_future else ["Send", "Sync", "Unpin"] if "(impl " in output else []:
        code = f"fn g(_: impl {trait}) {{}} fn f{generics.declaration}({arguments}){generics.where} {{ g({call}) }}"
        yield Use(f"{trait} result of {label}", code, is_guess=True)


def member_uses(syntax: Syntax, members: list[Item], label: str, owner: str, generics: Generics) -> Iterator[Use]:
    for member in members:
        if member.kind == "function" and not member.is_hidden:
            yield from function_uses(syntax, member, f"{label}::{member.name}", f"<{owner}>::{member.name}", generics)
        elif member.kind == "assoc_const" and not member.is_hidden:
            expected = replace(syntax, elided="'static").type(member.inner["type"])
            yield Use(f"type of {label}::{member.name}", yields(generics, "", f"<{owner}>::{member.name}", expected))


def field_uses(syntax: Syntax, item: Item, path: str, generics: Generics) -> Iterator[Use]:
    """Reads the fields of a struct or variant, and constructs it."""
    for field in item.fields:
        read = f"match v {{ {path} {{ {field.name}: x, .. }} => x, _ => loop {{}} }}"
        code = yields(generics + Generics(("'this",)), f"v: &'this {syntax.self_type}", read, f"&'this {syntax.type(field.inner)}")
        yield Use(f"field {path}::{field.name}", code)
    if item.is_exhaustive:
        values = ", ".join("crate::any()" if item.shape == "tuple" else f"{field.name}: crate::any()" for field in item.fields)
        literal = {"unit": path, "tuple": f"{path}({values})", "named": f"{path} {{ {values} }}"}[item.shape]
        yield Use(f"literal of {path}", yields(generics, "", literal, syntax.self_type))


def enum_uses(syntax: Syntax, item: Item, path: str, generics: Generics) -> Iterator[Use]:
    variants = item.children(item.inner["variants"])
    arms = "".join(f"{path}::{variant.name} {{ .. }} => (), " for variant in variants) + "_ => ()" * (not item.is_exhaustive)
    yield Use(f"match on {path}", yields(generics, f"v: {syntax.self_type}", f"match v {{ {arms} }}", "()"))
    yield Use(f"variants of {path}", f"use {path}::{{{', '.join(variant.name for variant in variants)}}};")
    value, casts = -1, ""
    for variant in variants:
        yield from field_uses(syntax, variant, f"{path}::{variant.name}", generics)
        value = int(variant.inner["discriminant"]["value"]) if variant.inner["discriminant"] else value + 1
        casts += f"assert!({path}::{variant.name} as i128 == {value}); "
    if item.is_exhaustive and all(variant.shape == "unit" and variant.is_exhaustive for variant in variants):
        yield Use(f"discriminants of {path}", f"const _: () = {{ {casts}}};")


def implementation(syntax: Syntax, item: Item, trait: str, generics: Generics, members: list[Item]) -> str:
    """Implements a trait for a generic type that is assumed to implement its supertraits."""
    parameters, predicates, body = ["This"], [f"Self: {syntax.bounds(item.inner['bounds'])}"], ""
    for member in members:
        if member.kind == "assoc_type":
            parameters.append(f"The{member.name}")
            predicates.append(f"The{member.name}: {syntax.bounds(member.inner['bounds'])}")
            body += f"type {member.name} = The{member.name}; "
        elif member.kind == "assoc_const":
            body += f"const {member.name}: {syntax.type(member.inner['type'])} = panic!(); "
        else:
            own, inputs = syntax.generics(member.inner["generics"]), member.inner["sig"]["inputs"]
            arguments = ", ".join(f"{'self' if name == 'self' else '_'}: {syntax.type(node)}" for name, node in inputs)
            output = syntax.type(member.inner["sig"]["output"])
            value = "async { loop {} }" if output.startswith("(impl std::future::Future") else "loop {}"
            body += f"{'async ' * member.inner['header']['is_async']}fn {member.name}{own.declaration}({arguments}) -> {output}{own.where} {{ {value} }} "
    generics += Generics(tuple(parameters), tuple(predicates))
    name = f"Own{angled(parameters)}"
    return f"struct {name}({', '.join(parameters)}); impl{generics.declaration} {trait} for {name}{generics.where} {{ {body}}}"


def trait_uses(syntax: Syntax, item: Item, path: str) -> Iterator[Use]:
    generics = syntax.generics(item.inner["generics"])
    trait, members = path + angled(generics.names), item.children(item.inner["items"])
    required = [member for member in members if not member.inner.get("has_body") and not member.inner.get("value")]
    yield Use(f"minimal implementation of {path}", implementation(syntax, item, trait, generics, required))
    yield Use(f"full implementation of {path}", implementation(syntax, item, trait, generics, members))
    types = [member for member in members if member.kind == "assoc_type"]
    if item.inner["is_dyn_compatible"]:
        bound = path + angled(generics.names + [f"{member.name} = The{member.name}" for member in types])
        yield Use(f"dyn {path}", yields(generics + Generics(tuple(f"The{member.name}" for member in types)), f"_: &dyn {bound}", "()", "()"))
    syntax = replace(syntax, self_type="This")
    generics += Generics(("This",), (f"This: {trait}",))
    yield Use(f"supertraits of {path}", holds(generics, f"This: {syntax.bounds(item.inner['bounds'])}"))
    for member in types:
        yield Use(f"bounds of {path}::{member.name}", holds(generics, f"This::{member.name}: {syntax.bounds(member.inner['bounds'])}"))
    yield from member_uses(syntax, members, path, f"This as {trait}", generics)


def impl_uses(syntax: Syntax, item: Item) -> Iterator[Use]:
    header = replace(syntax, elided="'outer")
    owner, trait = header.type(item.inner["for"]), header.path(item.inner["trait"]) if item.inner["trait"] else ""
    if item.inner["is_negative"] or not is_nameable(f"{owner} {trait}"):
        return
    syntax = replace(syntax, self_type=owner)
    generics = syntax.generics(item.inner["generics"]) + Generics(("'outer",) if "'outer" in owner + trait else ())
    members = item.children(item.inner["items"])
    if not trait:
        yield from member_uses(syntax, members, owner.split("<")[0], owner, generics)
        return
    if item.inner["is_synthetic"] and "resolved_path" in item.inner["for"]:
        # The impls that rustdoc derives for auto traits omit the bounds of the type itself.
        [declaration] = item.children([item.inner["for"]["resolved_path"]["id"]])
        generics += Generics((), tuple(bound for bound in syntax.generics(declaration.inner["generics"]).predicates if "?" not in bound))
    yield Use(f"impl {trait} for {owner}", holds(generics, f"{owner}: {trait}"))
    for member in members:
        if member.kind == "assoc_type":
            value, expected = f"crate::any::<*mut <{owner} as {trait}>::{member.name}>()", f"*mut {syntax.type(member.inner['type'])}"
            yield Use(f"type {member.name} of {trait} for {owner}", yields(generics, "", value, expected))


def export_uses(syntax: Syntax, item: Item, export: Export) -> Iterator[Use]:
    path = export.path
    if item.kind == "function":
        yield from function_uses(syntax, item, path, path, Generics())
    elif item.kind in ("constant", "static"):
        expected = replace(syntax, elided="'static").type(item.inner["type"])
        value, expected = (f"&{path}", f"&'static {expected}") if item.kind == "static" else (f"const {{ {path} }}", expected)
        yield Use(f"type of {path}", yields(Generics(), "", value, expected))
    elif item.kind == "trait":
        yield from trait_uses(syntax, item, path)
    elif item.kind in ("struct", "enum", "type_alias"):
        generics = syntax.generics(item.inner["generics"])
        syntax = replace(syntax, self_type=path + angled(generics.names))
        same = syntax.type(item.inner["type"]) if item.kind == "type_alias" else syntax.names[export.definition] + angled(generics.names)
        if same != syntax.self_type:
            yield Use(f"identity of {path}", yields(generics, f"v: *mut {syntax.self_type}", "v", f"*mut {same}"))
        if item.kind != "type_alias":
            yield from (field_uses if item.kind == "struct" else enum_uses)(syntax, item, path, generics)


def all_uses(api: Api) -> Iterator[Use]:
    names, visible = public_names(api), set()
    for export in api.exports:
        item = api.item(export.definition)
        if export.is_hidden or (item and item.is_hidden):
            continue
        visible.add(export.definition)
        yield Use(PATH + export.path, f"use {export.path} as _;")
        if item:
            yield from export_uses(Syntax(names, item), item, export)
    hidden = {export.definition for export in api.exports} - visible
    for impl in api.impls:
        owner = impl.inner["for"].get("resolved_path")
        if not impl.is_hidden and not (owner and impl.definition(owner["id"]) in hidden):
            yield from impl_uses(Syntax(names, impl), impl)


def generate(api: Api) -> list[str]:
    """A use that does not compile against the API that it came from becomes an UNCHECKED comment."""
    uses = sorted(all_uses(api), key=lambda use: (use.label, use.code))
    lines = [use.line for use in uses]
    for index, error in api.build.errors(lines).items():
        use = uses[index]
        lines[index] = "" if use.is_guess else f"{UNCHECKED}{use.label}: {error.splitlines()[0]}"
    return [line for line in lines if line]
