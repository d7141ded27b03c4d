"""Describes a protected django-ninja operation in OpenAPI."""

import inspect
from contextlib import suppress
from typing import Any

from .._http import openapi
from .._http.route import SAFE_METHODS, Route


def describe(wrapper: Any, route: Route) -> None:
    """Adds the key's header and the error responses to the view's OpenAPI description.

    Takes effect only if the view is later registered as an operation.
    """
    from ninja.utils import contribute_operation_callback

    def extend(operation: Any) -> None:
        if not set(operation.methods) - set(SAFE_METHODS):
            return
        name = None if route.key_from else route.key_header
        extra = operation.openapi_extra = dict(operation.openapi_extra or {})
        if name:
            header = openapi.header(route.required, name)
            extra["parameters"] = [*(extra.get("parameters") or _replaced_parameters(operation)), header]
        responses = openapi.error_responses(name, route.mode)
        for status in responses.keys() & operation.response_models.keys():
            del responses[status]["description"]
        extra["responses"] = responses | extra.get("responses", {})

    # django-ninja would look up postponed annotations in the wrapper's module.
    with suppress(Exception):
        try:
            wrapper.__signature__ = inspect.signature(wrapper, eval_str=True)
        except NameError:  # One annotation is imported under TYPE_CHECKING. The others must still be resolved.
            from ninja.signature.utils import get_typed_signature

            wrapper.__signature__ = get_typed_signature(inspect.unwrap(wrapper))
    contribute_operation_callback(wrapper, extend)


def _replaced_parameters(operation: Any) -> list[Any]:
    """Returns the generated parameters that openapi_extra must repeat. A trial merge shows whether there are any.

    Older releases replace the generated parameters with those in openapi_extra, instead of adding to them.
    """
    from ninja.openapi.schema import OpenAPISchema

    schema, merged = OpenAPISchema.__new__(OpenAPISchema), {"list": [1]}
    schema.schemas = {}
    schema.deep_dict_update(merged, {"list": []})
    return [] if merged["list"] else schema.operation_parameters(operation)
