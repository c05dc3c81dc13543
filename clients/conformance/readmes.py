"""Fails if the section "Methods" of a library's README lacks a method of its client, its view or its feed."""

import re
from pathlib import Path

CLIENTS = Path(__file__).parent.parent

# For each library: the source files, and a pattern that captures the name of a public method.
SOURCES = {
    "go": (["v2/*.go"], r"^func \(\w+ \*(?:Client|SalesView|Feed)\) ([A-Z]\w*)\("),
    "java": (
        [f"src/main/java/qiang/client/{name}.java" for name in ("*QiangClient", "SalesView", "ChangeFeed")],
        r"^    public [^=(\n]+ (\w+)\(",
    ),
    "python": (
        [f"src/qiang/{name}.py" for name in ("_client", "_sales_view", "_feed")],
        r"^    (?:async )?def ([a-z]\w*)\(",
    ),
    "typescript": (
        [f"src/{name}.ts" for name in ("client", "sales-view", "feed")],
        r"^  (?:async \*?|get )?(?!constructor)([a-z]\w*)(?:<\w+>)?\(",
    ),
}


def methods_of(library: str) -> set[str]:
    globs, pattern = SOURCES[library]
    methods: set[str] = set()
    for glob in globs:
        source = "".join(path.read_text("utf-8") for path in (CLIENTS / library).glob(glob))
        found = re.findall(pattern, source, re.MULTILINE)
        if not found:
            raise SystemExit(f"clients/{library}/{glob} has no method: correct the list in {__file__}")
        methods.update(found)
    return methods


def listed_in_readme(library: str) -> set[str]:
    readme = (CLIENTS / library / "README.md").read_text("utf-8")
    section = readme.partition("\n## Methods\n")[2].partition("\n## ")[0]
    return set(re.findall(r"`(\w+)`", section))


def main() -> None:
    errors = []
    for library in SOURCES:
        if missing := methods_of(library) - listed_in_readme(library):
            errors.append(f'the section "Methods" of clients/{library}/README.md lacks {", ".join(sorted(missing))}')
    if errors:
        raise SystemExit("\n".join(errors))


if __name__ == "__main__":
    main()
