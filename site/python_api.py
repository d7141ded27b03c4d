"""Adapts autodoc's pages of the Python package: the entry points come first, and private names do not appear."""

import importlib
import inspect
import re
from functools import partial
from typing import Any

from docutils import nodes  # type: ignore[import-untyped]
from stage import entry_points


def order_members(_app: Any) -> None:
    for name, first in entry_points("api-python.md").items():
        module = importlib.import_module(name)
        # autodoc follows the order of __all__.
        getattr(module, "__all__", []).sort(key=partial(rank, module, first))


def rank(module: object, first: list[str], name: str) -> tuple[int, bool, bool]:
    """Orders the named members, then other functions, then classes and constants, and errors last."""
    member = getattr(module, name)
    is_error = inspect.isclass(member) and issubclass(member, Exception)
    return [*first, name].index(name), is_error, not inspect.isfunction(member)


def hide_private_parameters(*arguments: Any) -> tuple[str, str | None] | None:
    """Only the package or a framework calls a function that has such a parameter."""
    *_, signature, returns = arguments
    return ("(...)", returns) if re.search(r"[( ]_\w+:", signature or "") else None


def hide_private_tooltips(_app: Any, document: Any, _page: str) -> None:
    """A link to a class has the module that defines it as its tooltip."""
    for link in document.findall(nodes.reference):
        if "._" in link.get("reftitle", ""):
            del link["reftitle"]


def setup(app: Any) -> None:
    app.connect("builder-inited", order_members)
    app.connect("autodoc-process-signature", hide_private_parameters)
    app.connect("doctree-resolved", hide_private_tooltips)
