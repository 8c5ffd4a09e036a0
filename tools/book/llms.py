"""Adds what coding agents read to the built book: llms.txt (https://llmstxt.org), the skill, and pages as Markdown."""

import re
from pathlib import Path

from repository_links import rewrite

DOCS = Path("docs")
SKILL = Path("skills/hookgate/SKILL.md")
LINK = re.compile(r"\[(.+)\]\((.+)\)")
# The format reserves the heading "Optional" for what an agent may skip.
HEADINGS = {"For contributors": "Optional"}
# A longer page would take much of an agent's context.
LONG_PAGE_WORDS = 5000


def entry(title: str, page: str) -> str:
    words = len((DOCS / page).read_text(encoding="utf-8").split())
    note = f": about {round(words, -3):,} words, so search it" if words > LONG_PAGE_WORDS else ""
    return f"- [{title}]({page}){note}"


def index(summary: str) -> str:
    """The introduction's first paragraph, and a section for each part of the book."""
    about = (DOCS / "README.md").read_text(encoding="utf-8").split("\n\n")[1].replace("\n", " ")
    lines = ["# hookgate", "", f"> {about}", "", "## First integration", ""]
    lines.append(f"- [The skill]({SKILL}): the steps from an application to a tested handler; read this first")
    # The first heading is the summary's own title.
    for part in re.split(r"^# ", summary, flags=re.MULTILINE)[2:]:
        heading = part.splitlines()[0]
        lines += ["", f"## {HEADINGS.get(heading, heading)}", ""]
        lines += [entry(title, page) for title, page in LINK.findall(part)]
    return "\n".join(lines) + "\n"


def write(book: Path, repository: str) -> None:
    summary = (DOCS / "SUMMARY.md").read_text(encoding="utf-8")
    files = {"llms.txt": index(summary), str(SKILL): SKILL.read_text(encoding="utf-8")}
    for _, page in LINK.findall(summary):
        text = (DOCS / page).read_text(encoding="utf-8")
        files[page.replace("README.md", "index.md")] = rewrite(text, page, repository)
    for name, text in files.items():
        (book / name).parent.mkdir(parents=True, exist_ok=True)
        (book / name).write_text(text, encoding="utf-8")
