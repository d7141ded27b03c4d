"""Sphinx's configuration. scripts/docs.sh prepares the sources and runs the build."""

import sys
import tomllib
from pathlib import Path
from typing import Any

from pygments.lexers import PostgresLexer, TextLexer  # type: ignore[import-untyped]

project = "idempotency"
release = tomllib.loads((Path(__file__).parent.parent / "Cargo.toml").read_text(encoding="utf-8"))["package"]["version"]

sys.path.append(str(Path(__file__).parent))
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx_copybutton", "error_codes", "python_api"]
# api-typescript.md replaces TypeDoc's list of modules.
exclude_patterns = ["typescript/README.md"]
myst_enable_extensions = ["alert"]
myst_heading_anchors = 6
smartquotes = False
# Examples contain psql commands and placeholders, which Pygments then highlights in its relaxed mode.
suppress_warnings = ["misc.highlighting_failure"]

default_role = "code"
add_module_names = False
autodoc_default_options = {
    "members": True,
    "undoc-members": True,
    "special-members": "__call__",
    "show-inheritance": True,
}
autodoc_member_order = "bysource"
autodoc_inherit_docstrings = False
python_maximum_signature_line_length = 80
python_use_unqualified_type_names = True
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"{project} {release}"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_js_files = [("tables.js", {"defer": "defer"})]
html_theme_options = {
    "light_css_variables": {"color-brand-primary": "#27597f"},
    "dark_css_variables": {"color-brand-primary": "#8cbde6", "diagram-filter": "invert(0.88) hue-rotate(180deg)"},
}
html_copy_source = False
html_show_copyright = False
html_use_index = False
html_domain_indices = False
copybutton_selector = "div:not(.highlight-mermaid) > div.highlight > pre"


def load_mermaid(app: Any, _page: str, _template: str, context: dict[str, Any], _doctree: object) -> None:
    """Loads the library, which is large, only on pages that have a diagram."""
    if "highlight-mermaid" in context.get("body", ""):
        app.add_js_file("mermaid.tiny.js", loading_method="defer")
        app.add_js_file("diagrams.js", loading_method="defer")


def setup(app: Any) -> None:
    app.connect("html-page-context", load_mermaid)
    app.add_lexer("mermaid", TextLexer)
    app.add_lexer("sql", PostgresLexer)
