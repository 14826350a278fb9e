"""Runs the examples of the key-value guide and reference, and compares their output with the pages.

The blocks of one language on a page form one program. A `text` block holds the output of the block before it.

Elsewhere: the gRPC example (clients/grpcio/promises.py), the programs that the guide links to (interfaces/kv_clients).
"""

import os
import re
from itertools import pairwise

from interfaces.kv_clients.programs import copy_clients
from interfaces.manual.shell import DOCS, RAN, Machine

GUIDE, REFERENCE = "guides/kv.md", "reference/kv-api.md"
# The block that installs the clients is marked `bash`.
COMMANDS = {"sh": "bash -eu example.sh", "python": "python example.py", "typescript": "node example.ts"}


def check_page(node: Machine, page: str, languages: set[str]) -> None:
    fenced = re.findall(r"^```(\w*)\n(.*?)^```", (DOCS / page).read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    for language in sorted(languages):
        program = expected = ""
        for (kind, text), (next_kind, next_text) in pairwise([*fenced, ("", "")]):
            if kind == language:
                RAN.add((page, text))
                program += text
                expected += next_text if next_kind == "text" else ""
        assert program, f"{page} has no {language} block"
        node.write(COMMANDS[language].split()[-1], node.localize(program))
        # Not a pipe, because a watching curl would keep it open.
        output = node.run(f"{COMMANDS[language]} >output 2>errors || {{ cat errors; false; }}; cat output")
        output = re.sub(r"[\w-]{24,}", "TOKEN", re.sub(r'(?<=[" ])[0-9a-f]{16}(?=[" ])', "REVISION", output))
        assert output == expected, f"the {language} examples of {page} print:\n{output}\nexpected:\n{expected}"


def key_value_guide(node: Machine, *_: Machine) -> None:
    node.start()
    copy_clients(node.home)
    node.write("package.json", '{"type": "module"}')
    # pip needs this user's settings to fetch the build backend.
    node.variables |= {name: value for name, value in os.environ.items() if name.startswith("PIP_")} | {"npm_config_offline": "true"}
    node.run('python -m venv venv && . venv/bin/activate && eval "$(minikv env)"')
    node.follow(GUIDE, "pip install")
    check_page(node, GUIDE, set(COMMANDS))
    check_page(node, "../README.md", {"python"})


def key_value_reference(node: Machine, *_: Machine) -> None:
    node.start()
    check_page(node, REFERENCE, {"sh"})
