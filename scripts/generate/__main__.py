"""Write the derived SQL files: the SQL edition, the packages' installer, and the newest update script."""

import argparse
import sys
from pathlib import Path

import hosted
import packages
import update
from statements import ROOT, SourceError


def main() -> None:
    """Write each file that is out of date, or with --check, fail if there is one."""
    parser = argparse.ArgumentParser(prog="scripts/generate", description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a file is out of date")
    parser.add_argument("--root", type=Path, default=ROOT, help="the source tree; default: the one with this script")
    arguments = parser.parse_args()
    try:
        derived = [hosted.generate(arguments.root), *packages.generate(arguments.root), update.generate(arguments.root)]
    except SourceError as error:
        sys.exit(f"error: {error}")
    for name, text in derived:
        path = arguments.root / name
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            if arguments.check:
                sys.exit(f"error: {name} is out of date: run 'make generate'")
            path.write_text(text, encoding="utf-8")


main()
