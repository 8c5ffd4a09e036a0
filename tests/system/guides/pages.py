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
    pages = [README, SKILL, *sorted(ROOT.glob("docs/*/*.md"))]
    return [page for page in pages if not page.read_text().startswith("<!-- Generated")]


def blocks(page: Path) -> list[Block]:
    text = page.read_text()
    found = []
    for fence in FENCE.finditer(text):
        line = text.count("\n", 0, fence.start()) + 1
        found.append(Block(f"{page.relative_to(ROOT)}:{line}", fence[1], textwrap.dedent(fence[2])))
    return found


def all_blocks(language: str) -> list[Block]:
    return [block for page in guides() for block in blocks(page) if block.language == language]
