"""Writes Markdown that GitHub and mdBook show alike."""

import re
from collections.abc import Iterable, Sequence


def prose(text: str) -> str:
    """Puts text on one line, and escapes what Markdown would take for markup. Code in backticks stays code."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"([\\<*\[\]])", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


def sentence(text: str) -> str:
    """Like `prose`, with a full stop."""
    return prose(text).removesuffix(".") + "." if text else ""


def link(words: str, heading: str) -> str:
    """A link to a heading of the same page."""
    anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    return f"[{words}](#{anchor})"


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table without the columns that are empty in every row. Without rows, there is no table."""
    body = list(rows)
    used = [n for n in range(len(columns)) if any(row[n] for row in body)]
    lines = [columns, ["---"] * len(columns), *body] if body else []
    return "\n".join("| " + " | ".join(line[n].replace("|", "\\|") for n in used) + " |" for line in lines)


def fenced(language: str, text: str) -> str:
    return f"```{language}\n{text}\n```"


def blocks(parts: Iterable[str]) -> str:
    """Joins headings, paragraphs and tables, and leaves out the empty ones."""
    return "\n\n".join(part for part in parts if part)
