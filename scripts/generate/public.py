"""Give the SQL edition's public routines their comments, and make them independent of their arguments' collation."""

import re
from dataclasses import replace

from calls import items
from statements import SourceError, Statement, argument_types, split, tokens

COMMENT = re.compile(r"COMMENT ON (?P<kind>FUNCTION|PROCEDURE) @extschema@\.(?P<name>\w+)")
# This edition has no grants for single scopes.
SCOPE_ERROR = re.compile("scope not granted|no scope granted")
PLPGSQL = re.compile(
    r"(?P<head>.*?\nLANGUAGE plpgsql .*?\$\w*\$\n(?:#variable_conflict \w+\n)?)"
    r"(?P<declarations>(?:DECLARE\n.*?)??)(?P<body>^BEGIN\n.*)",
    re.DOTALL | re.MULTILINE,
)
TEXT = r"(?:pg_catalog\.)?(?P<type>text(?:\[\])?)"
COLLATE = 'COLLATE pg_catalog."default"'


def comments(script: str) -> dict[str, Statement]:
    """Return the last COMMENT of each routine by its identity, unless it marks the routine as internal."""
    result = {}
    for text in split(script):
        if (head := COMMENT.match(text)) and not (literal := tokens(text)[-1]).startswith("'Internal"):
            kind, name = head.group("kind", "name")
            literal = SCOPE_ERROR.sub("not granted", literal)
            signature = f"{name}({argument_types(text)})"
            identity = f"{kind} {signature}"
            result[identity] = Statement(name, identity, f"COMMENT ON {kind} @extschema@.{signature} IS {literal}")
    return result


def with_default_collation(routine: Statement) -> Statement:
    """Hide each text parameter of a PL/pgSQL function behind a variable that has the default collation.

    PL/pgSQL gives all parameters and variables the collation of the call's arguments. That would conflict with the
    collation "C" of the tables, and could make different keys equal.
    """
    if not re.search(r"\bLANGUAGE\s+'?plpgsql\b", routine.text, re.IGNORECASE):
        return routine
    if not (parts := PLPGSQL.fullmatch(routine.text)):
        raise SourceError(f"cannot set the collation of the parameters of {routine.identity}: start a line with "
                          "LANGUAGE plpgsql, and give DECLARE and BEGIN their own lines")
    head, declarations, body = parts.group("head", "declarations", "body")
    copies = "".join(
        f"    {parameter['name']} pg_catalog.{parameter['type']} {COLLATE} := ${number};\n"
        for number, (start, end) in enumerate(items(head, head.index("(") + 1), 1)
        if (parameter := re.match(rf"\s*(?P<name>\w+) {TEXT}", head[start:end]))
    )
    if not copies:
        return routine
    declarations = re.sub(rf"(?m)^    \w+ (?:CONSTANT )?{TEXT}", rf"\g<0> {COLLATE}", declarations)
    return replace(routine, text=f"{head}DECLARE\n{copies}{declarations}{body}")
