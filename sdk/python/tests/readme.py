"""The README's sections and examples, by their titles."""

import re

from servers import ROOT

SECTIONS = dict(part.split("\n", 1) for part in (ROOT / "sdk/python/README.md").read_text().split("\n## "))


def examples(title):
    return re.findall(r"```python\n(.*?)```", SECTIONS[title], re.DOTALL)
