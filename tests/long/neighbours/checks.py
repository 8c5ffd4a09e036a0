"""What the parts of this suite share."""

from pages import ROOT, blocks
from programs import Failure

# Seconds for a Java server to start on a busy machine.
SLOW_START = 300


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failure(f"{what}\n   found {found!r}\n  wanted {wanted!r}")
    print(f"   {what}", flush=True)


def shown(page: str, heading: str, language: str) -> str:
    """The first code block in this language under a `##` heading of the manual."""
    return next(block.text for block in blocks(ROOT / "docs" / page, heading) if block.language == language)
