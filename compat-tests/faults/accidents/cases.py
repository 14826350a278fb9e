"""The list of tests, which `@case` adds to."""

from collections.abc import Callable
from dataclasses import dataclass

Test = Callable[..., None]


@dataclass(frozen=True)
class Case:
    test: Test
    variant: str
    arguments: dict[str, object]

    @property
    def name(self) -> str:
        topic = self.test.__module__.rpartition(".test_")[2]
        return ":".join(filter(None, [topic, self.test.__name__, self.variant]))


CASES: list[Case] = []


def case(quick: bool = True, **variants: dict[str, object]) -> Callable[[Test], Test]:
    """Declares a test that takes a `Lab`. With `--full`, it also runs with the arguments of each variant.

    A test that is not `quick` runs only with `--full`.
    """

    def register(test: Test) -> Test:
        CASES.extend(Case(test, name, arguments) for name, arguments in {"" if quick else "default": {}, **variants}.items())
        return test

    return register
