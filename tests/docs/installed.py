"""Checks the README and the manual of an installed package. Prints each problem.

    installed.py python|typescript PACKAGE_FOLDER MANUAL_FOLDER
"""

import sys
from collections.abc import Iterator
from pathlib import Path

from guides import ROOT, missing_for_package
from pages import check_links


def problems(language: str, package: Path, manual: Path) -> Iterator[str]:
    readme = (package / "README.md").read_text()
    if readme != (ROOT / "clients" / language / "README.md").read_text():
        yield f"README.md is not that of clients/{language}"
    location = f"{(manual / 'docs').relative_to(package.parent)}"
    if location not in readme:
        yield f"README.md does not say that the manual is in {location}"
    yield from missing_for_package(language, manual)
    yield from check_links(manual)


if __name__ == "__main__":
    sys.exit("\n".join(problems(sys.argv[1], *(Path(path).resolve() for path in sys.argv[2:]))) or None)
