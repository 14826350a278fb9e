"""Draws the table "Cost per operation" of docs/reference/performance.md as an SVG bar chart.

Each operation has a panel with its own scale, which starts at zero. The background is opaque, so the chart is legible on dark pages.
"""

from collections.abc import Iterator
from decimal import Decimal
from html import escape
from math import ceil

# CPU time by server. Decimal keeps the digits that the table shows.
Costs = dict[str, Decimal]

HEADING = "### Cost per operation\n"
TITLE = "Server CPU time on one node (lower is better)"
COLUMNS = 4
MARGIN, TITLE_HEIGHT, ROW_HEIGHT = 16, 60, 20
PANEL_WIDTH, LABEL_WIDTH, BAR_WIDTH = 204, 66, 86


def parse_costs(page: str) -> dict[str, Costs]:
    """Returns the costs of each operation. In a cell such as `0.23 (6,542)`, the cost comes first."""
    section = page.partition(HEADING)[2].partition("\n#")[0]
    table = [[cell.strip() for cell in line.strip("|").split("|")] for line in section.splitlines() if line.startswith("| ")]
    if not table:
        raise ValueError(f"there is no table under {HEADING.strip()!r}")
    (_, _, *servers), *rows = table
    return {
        operation: {server: Decimal(cell.split()[0]) for server, cell in zip(servers, cells, strict=True)}
        for operation, _connections, *cells in rows
    }


def panel(operation: str, costs: Costs) -> Iterator[str]:
    yield f'<text font-weight="bold">{escape(operation)}</text>'
    for row, (server, cost) in enumerate(costs.items(), start=1):
        baseline = row * ROW_HEIGHT
        length = BAR_WIDTH * cost / max(costs.values())
        color = "#0969da" if server == "minikv" else "#afb8c1"
        yield f'<text y="{baseline}">{escape(server)}</text>'
        yield f'<rect x="{LABEL_WIDTH}" y="{baseline - 11}" width="{length:.1f}" height="14" fill="{color}"/>'
        yield f'<text x="{LABEL_WIDTH + length + 4:.1f}" y="{baseline}">{cost}</text>'


def draw(operations: dict[str, Costs]) -> str:
    panel_height = (max(map(len, operations.values())) + 2) * ROW_HEIGHT
    width = MARGIN + COLUMNS * PANEL_WIDTH
    height = TITLE_HEIGHT + ceil(len(operations) / COLUMNS) * panel_height - ROW_HEIGHT
    size = f'width="{width}" height="{height}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12" fill="#1f2328">',
        f"<title>{TITLE}</title>",
        "<desc>Drawn by bench/run.sh tables --chart</desc>",
        f'<rect {size} rx="8" fill="#fff"/>',
        f'<text x="{MARGIN}" y="28" font-size="15" font-weight="bold">{TITLE}</text>',
    ]
    for index, (operation, costs) in enumerate(operations.items()):
        row, column = divmod(index, COLUMNS)
        left, top = MARGIN + column * PANEL_WIDTH, TITLE_HEIGHT + row * panel_height
        lines += [f'<g transform="translate({left} {top})">', *panel(operation, costs), "</g>"]
    return "\n".join([*lines, "</svg>\n"])
