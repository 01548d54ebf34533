"""Reads the pages of the manual, so that tests run what users copy."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def block(page, text):
    """The only block of code that contains this text."""
    blocks = re.findall(r"^```\S+\n(.*?)^```$", (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)
    (found,) = (it for it in blocks if text in it)
    return found


def table(page, heading):
    """The rows of the first table under a heading, each by the names of its columns."""
    text = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1]
    lines = re.search(r"(^\|.*\n)+", text, re.MULTILINE)[0].splitlines()
    names, _, *rows = ([cell.strip(" `") for cell in line.split("|")[1:-1]] for line in lines)
    return [dict(zip(names, row, strict=True)) for row in rows]
