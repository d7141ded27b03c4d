"""Converts the forms in which a driver accepts SQL to text."""

from typing import Any

from ..._database.drivers import is_instance


def text_of(sql: Any, connection: object) -> str:
    if _is_template(sql):
        return "".join(each if isinstance(each, str) else _interpolated(each, connection) for each in sql)
    if hasattr(sql, "as_string"):
        return str(sql.as_string(connection))
    return sql.decode("latin-1") if isinstance(sql, bytes) else str(sql)


def _is_template(value: object) -> bool:
    return is_instance(value, "string.templatelib", "Template")


def _interpolated(field: Any, connection: object) -> str:
    """Returns what psycopg puts into a t-string, with a placeholder for a value."""
    if _is_template(field.value) or is_instance(field.value, "psycopg.sql", "Composable"):
        return text_of(field.value, connection)
    if field.format_spec == "i":
        return '"' + str(field.value).replace('"', '""') + '"'
    return "%s"
