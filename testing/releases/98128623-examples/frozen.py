"""The frozen blocks, and the rule that each change of one has an upgrade step in the changelog."""

import hashlib
import re
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# The hash of the names and hashes in list.txt. It never changes.
RELEASED = "c15a8f774782"
# Fewer words would be in the changelog by chance.
MIN_WORDS = 5


def read_table(name: str) -> dict[str, tuple[str, str]]:
    """The hash and the rest of each line, by the name of its block."""
    lines = (line for line in (HERE / name).read_text().splitlines() if line and not line.startswith("#"))
    return {block: (digest, " ".join(rest)) for block, digest, *rest in map(str.split, lines)}


_parts = re.split(r"^=== (\S+): .*\n", (HERE / "blocks.txt").read_text(), flags=re.MULTILINE)
BLOCKS: dict[str, str] = dict(zip(_parts[1::2], _parts[2::2], strict=True))
LIST, CHANGES = read_table("list.txt"), read_table("changes.txt")
_used: set[str] = set()


def block(name: str, replaced: dict[str, str] | None = None) -> str:
    """The text of a block, with a test's own addresses and files in place of those of the page."""
    _used.add(name)
    text = BLOCKS[name]
    for old, new in (replaced or {}).items():
        assert old in text, f"{name} lacks {old!r}"
        text = text.replace(old, new)
    return text


def surrounded(file: str) -> str:
    """A file of surroundings/, in which each comment `block NAME` has become that block."""

    def indented(comment: re.Match[str]) -> str:
        return "".join(comment[1] + line for line in block(comment[2]).splitlines(keepends=True))

    text = (HERE / "surroundings" / file).read_text()
    return re.sub(r"^([ \t]*)(?://|#) block (\S+)\n", indented, text, flags=re.MULTILINE)


def hash_of(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def each_change_has_an_upgrade_step() -> None:
    listed = "".join(f"{name} {digest}\n" for name, (digest, _) in LIST.items())
    assert hash_of(listed) == RELEASED, "the names or hashes in list.txt have changed: undo that, and use changes.txt"
    unknown = (BLOCKS.keys() | CHANGES.keys()) - LIST.keys()
    assert not unknown, f"0.10.0 has no such blocks, so remove them: {sorted(unknown)}"
    later, _ = (ROOT / "CHANGELOG.md").read_text().split("\n## 0.10.0 ")
    problems = []
    for name, (released, _) in LIST.items():
        digest = hash_of(BLOCKS[name]) if name in BLOCKS else "removed"
        expected, words = CHANGES.get(name, (released, None))
        if digest != expected:
            problems.append(
                f"{name} has changed. Undo that, or write an upgrade step in CHANGELOG.md, and this line in "
                f"changes.txt: {name} {digest} WORDS OF THAT STEP"
            )
        elif words is not None and (len(words.split()) < MIN_WORDS or words not in " ".join(later.split())):
            problems.append(f"{name}: changes.txt must quote at least {MIN_WORDS} words of CHANGELOG.md above 0.10.0")
    assert not problems, "\n".join(problems)


def each_block_is_used_as_listed() -> None:
    """Comes after all other tests."""
    states = {name: LIST[name][1] for name in BLOCKS}
    unclear = [name for name, state in states.items() if not re.fullmatch("run|(run|compiled|left out): .+", state)]
    assert not unclear, f"write `run`, `compiled: REASON` or `left out: REASON` in list.txt for {unclear}"
    wrong = _used ^ {name for name, state in states.items() if not state.startswith("left out")}
    assert not wrong, f"use these blocks in a test, or correct their state in list.txt: {sorted(wrong)}"
