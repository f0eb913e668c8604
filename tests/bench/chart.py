"""The bar chart of docs/performance.md, which figures.py draws."""

import html

TITLE = "CPU per request, relative to the faster of Valkey and Redis (lower is better)"
WIDTH, LEFT, TOP, ROW, LONGEST_BAR = 760, 260, 70, 24, 440


def chart(rows: dict[str, float]) -> str:
    """Returns a bar chart. Its own background keeps it legible on light and dark pages."""
    unit = round(LONGEST_BAR / max(1, *rows.values()))
    height = TOP + ROW * len(rows) + 16
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" role="img"',
        f' viewBox="0 0 {WIDTH} {height}" font-family="system-ui, sans-serif" font-size="13" fill="#1f2933">',
        f"<title>{TITLE}</title>",
        f'<rect width="{WIDTH}" height="{height}" rx="12" fill="#f5f7fa"/>',
        f'<text x="20" y="30" font-size="15" font-weight="600">{TITLE}</text>',
    ]
    for number, name in enumerate(sorted(rows, key=rows.__getitem__)):
        y, length = TOP + ROW * number, round(rows[name] * unit)
        colour = "#00796b" if rows[name] <= 1 else "#b45309"
        lines += [
            f'<text x="{LEFT - 10}" y="{y + 14}" text-anchor="end">{html.escape(name)}</text>',
            f'<rect x="{LEFT}" y="{y}" width="{length}" height="18" fill="{colour}"/>',
            f'<text x="{LEFT + 6}" y="{y + 14}" fill="#fff">{rows[name]:.2f}</text>',
        ]
    lines += [
        f'<path d="M{LEFT + unit} {TOP - 6}V{height - 16}" stroke="#1f2933" stroke-dasharray="4 3"/>',
        f'<text x="{LEFT + unit}" y="{TOP - 12}" text-anchor="middle">equal CPU</text>',
        "</svg>\n",
    ]
    return "\n".join(lines)
