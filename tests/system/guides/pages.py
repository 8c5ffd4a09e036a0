"""Finds the hand-written pages and their code blocks."""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
README = ROOT / "README.md"
SKILL = ROOT / "skills/hookgate/SKILL.md"
FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)


@dataclass(frozen=True)
class Block:
    place: str
    language: str
    text: str


def guides() -> list[Path]:
    """The README, the skill and the pages in the folders of docs/, except generated ones."""
    pages = [README, SKILL, *sorted(ROOT.glob("docs/*/**/*.md"))]
    return [page for page in pages if not page.read_text().startswith("<!-- Generated")]


def section_span(page: Path, heading: str) -> tuple[int, int]:
    """The start and end offsets of the section with this `##` heading, including its subsections."""
    pattern = rf"^## {re.escape(heading)}\n.*?(?=^## |\Z)"
    section = re.search(pattern, page.read_text(), re.DOTALL | re.MULTILINE)
    if section is None:
        raise LookupError(f"{page.relative_to(ROOT)} has no heading '## {heading}'")
    return section.span()


def blocks(page: Path, heading: str | None = None) -> list[Block]:
    """The code blocks of a page, or only those under one of its `##` headings."""
    text = page.read_text()
    start, end = section_span(page, heading) if heading else (0, len(text))

    found = []
    for fence in FENCE.finditer(text, start, end):
        line = text.count("\n", 0, fence.start()) + 1
        found.append(Block(f"{page.relative_to(ROOT)}:{line}", fence[1], textwrap.dedent(fence[2])))
    return found


def all_blocks(language: str) -> list[Block]:
    return [block for page in guides() for block in blocks(page) if block.language == language]
