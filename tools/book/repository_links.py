"""An mdBook preprocessor that makes links which work in the repository work in the book too.

A link that leaves docs/ goes to the repository's website. A link to a README.md goes to the index page that mdBook
makes of it. The protocol: https://rust-lang.github.io/mdBook/for_developers/preprocessors.html
"""

import json
import posixpath
import re
import sys
from typing import Any

# Code is matched first, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+)(?s:.*?)(?<!`)(?P=ticks)(?!`)"
    r"|(?P<before>\]\(|^\[[^\]^]+\]: +)(?P<path>[^\s()#:]+)(?=[\s)#])",
    re.MULTILINE,
)


def rewrite(text: str, page: str, repository: str) -> str:
    """`page` is the path of the text below docs/."""

    def replace(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), match["path"]))
        if not target.startswith("docs/") or match["path"].endswith("/"):
            return f"{match['before']}{repository}/blob/main/{target}"
        path = posixpath.relpath(target, posixpath.join("docs", posixpath.dirname(page)))
        return match["before"] + re.sub(r"\bREADME\.md$", "index.md", path)

    return CODE_OR_LINK.sub(replace, text)


def visit(items: list[Any], repository: str) -> None:
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = rewrite(chapter["content"], chapter["source_path"] or "", repository)
        visit(chapter["sub_items"], repository)


# With arguments, mdBook only asks whether a renderer is supported, and exit code 0 says yes.
if __name__ == "__main__" and len(sys.argv) == 1:
    context, book = json.load(sys.stdin)
    visit(book["items"], context["config"]["output"]["html"]["git-repository-url"])
    json.dump(book, sys.stdout)
