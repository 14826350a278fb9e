"""Records a small library behind a facade, changes it, and checks which changes the rules report."""

from collections.abc import Iterator
from pathlib import Path

import rules
from consumer import UNCHECKED, generate
from exports import Api
from toolchain import Build, Crate

INNER = """
#[derive(Clone)] pub struct Options { pub size: u32 }
pub enum Mode { Fast, Safe }
pub trait Sink { fn write(&self); }
pub struct Store(u8);
impl Store {
    pub fn open(name: &str) {}
    pub async fn get(&self, key: &str) -> u64 { 0 }
}
pub mod internal { pub struct Closed { pub a: u8 } #[non_exhaustive] pub enum Open { A } }
"""
FACADE = "pub use inner::{Mode, Options, Sink, Store};"
ASYNC = "async fn get(&self, key: &str) -> u64 { 0 }"
BOXED = "fn get<'a>(&'a self, key: &'a str) -> std::pin::Pin<Box<dyn Future<Output = u64> + Send + 'a>> { loop {} }"

# The change, the text that it replaces, the new text, and the violation that it causes.
CHANGES = [
    ("a new field", "size: u32", "size: u32, pub more: u8", "literal of facade::Options"),
    ("a new argument", "name: &str", "name: &str, more: u8", "signature of facade::Store::open"),
    ("a new variant", "Fast, Safe", "Fast, Safe, More", "match on facade::Mode"),
    ("another field type", "size: u32", "size: u64", "field facade::Options::size"),
    ("a new required method", "fn write(&self);", "fn write(&self); fn more(&self);", "minimal implementation of facade::Sink"),
    ("a removed impl", "#[derive(Clone)]", "", "impl std::clone::Clone for facade::Options"),
    ("a type that loses Sync", "Store(u8)", "Store(std::cell::Cell<u8>)", "impl std::marker::Sync for facade::Store"),
    ("a future that loses Send", ASYNC, BOXED.replace(" + Send", ""), "Send result of facade::Store::get"),
    ("a removed path", "{Mode, ", "{", "path facade::Mode"),
    ("a glob", "{Mode, ", "{*, ", "facade re-exports inner::*"),
    ("a re-exported module", "{Mode, ", "{internal, Mode, ", "facade re-exports the module"),
    ("a new exhaustive type", "{Mode, ", "{internal::Closed, Mode, ", "facade::Closed is new"),
    ("a new non-exhaustive type", "{Mode, ", "{internal::Open, Mode, ", None),
    ("a boxed future", ASYNC, BOXED, None),
    ("a move to another crate", "inner", "other", None),
]


def changed_api(scratch: Path, old: str = "", new: str = "") -> Api:
    build = Build({}, {}, scratch)
    for name, text in ("inner".replace(old, new), INNER), ("facade", FACADE):
        source = scratch / f"{name}.rs"
        source.write_text(text.replace(old, new))
        build.add(name, Crate(source, dict(build.libraries)))
    return Api(build, ["facade"])


def checks(scratch: Path) -> Iterator[tuple[str, list[str]]]:
    consumer = generate(changed_api(scratch))
    yield "self-test: every generated use compiles", [line for line in consumer if line.startswith(UNCHECKED)]
    for change, old, new, expected in CHANGES:
        api = changed_api(scratch, old, new)
        found = rules.breaks(api.build, consumer) + rules.wildcards(api) + rules.new_exhaustive_types(api, consumer)
        if expected:
            is_reported = any(violation.startswith(expected) for violation in found)
            yield f"self-test: {change} is rejected", [] if is_reported else [f"expected {expected!r}, found {found}"]
        else:
            yield f"self-test: {change} is accepted", found
