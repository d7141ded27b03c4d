"""FastAPI routes with an old FastAPI."""

from typing import Annotated

import pytest
from comparison import new_key, reason, rows
from fastapi import Depends
from router_support import FastApiShop
from sqlalchemy.orm import Session
from test_fastapi_comparison import closing


def test_error_names_a_fastapi_whose_dependencies_exit_before_the_response(database, logged):
    app, idempotent = (shop := FastApiShop(database)).create()
    try:
        early = Depends(idempotent(mode="transaction").dependency, scope="function")
    except TypeError:
        pytest.skip("this FastAPI cannot imitate the order of 0.115")

    @app.post("/api/", dependencies=[early])
    def view(session: Annotated[Session, Depends(closing)]):
        return shop.work(session)

    assert (reason(shop.send("POST", "/", new_key())), rows(database)) == ((500, "configuration"), [])
    assert logged("install FastAPI 0.118 or later")
