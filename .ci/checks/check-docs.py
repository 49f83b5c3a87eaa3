#!/usr/bin/env python3
"""Checks the links, anchors and sizes of all Markdown pages of the repository, or of those below a directory.

    .ci/checks/check-docs.py [DIRECTORY]
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

# Only finds pages with several topics. A tight limit makes writers drop the words that readers need.
PAGE_MAX = 32_000
OTHER_MAX = {"ARCHITECTURE.md": 12_000, "storage-format.md": 40_000, "broker/FORMAT.md": 40_000}
README_LINKS_MAX = 10
# All pages of docs/ outside docs/internals together.
MANUAL_MAX = 550_000


def prose(page: Path) -> str:
    return re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    titles = re.findall(r"^#+ (.*)", prose(page), flags=re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def problems(root: Path, name: str) -> Iterator[str]:
    page = root / name
    size, most = page.stat().st_size, OTHER_MAX.get(name, PAGE_MAX)
    if size > most:
        yield f"has {size} bytes, and may have {most}: split it by topic, and do not compress its sentences"
    links = re.findall(r"\]\(([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", prose(page)))
    if name == "README.md" and len(links) > README_LINKS_MAX:
        yield f"has {len(links)} links, and may have {README_LINKS_MAX}"
    for link in links:
        if "://" in link:
            continue
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        if not target.is_relative_to(root) or not target.exists() or (anchor and anchor not in anchors(target)):
            yield f"has the dead link {link}"


def main() -> int:
    if sys.argv[1:]:
        root = Path(sys.argv[1]).resolve()
        names = [str(page.relative_to(root)) for page in root.rglob("*.md")]
    else:
        root = Path(__file__).resolve().parents[2]
        listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"]
        names = subprocess.check_output(listing, cwd=root, text=True).splitlines()
    found = [f"{name} {problem}" for name in names for problem in problems(root, name)]
    manual = [name for name in names if name.startswith("docs/") and not name.startswith("docs/internals/")]
    if (size := sum((root / name).stat().st_size for name in manual)) > MANUAL_MAX:
        found.append(f"the manual has {size} bytes, and may have {MANUAL_MAX}: give each fact one home, and do not compress sentences")
    print(*found, f"{len(names)} pages, {len(found)} problems", sep="\n")
    return 1 if found or not names else 0


if __name__ == "__main__":
    sys.exit(main())
