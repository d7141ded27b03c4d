"""FastAPI with one adapter for all write routes."""

from collections.abc import Iterator
from secrets import token_urlsafe
from typing import Annotated

from fastapi import APIRouter, Body, Depends, FastAPI
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from pg_idempotency.fastapi import Idempotency
from sqlalchemy import create_engine, orm, text

engine = create_engine("postgresql+psycopg://")


def get_session() -> Iterator[orm.Session]:
    with orm.Session(engine) as session:
        yield session


async def current_customer(token: Annotated[HTTPAuthorizationCredentials, Depends(HTTPBearer())]) -> str:
    """Stands in for real authentication: the bearer token is the customer's name."""
    return token.credentials


Session = Annotated[orm.Session, Depends(get_session)]
Customer = Annotated[str, Depends(current_customer)]

app = FastAPI()
idempotent = Idempotency(session=get_session, scope=current_customer)
idempotent.init_app(app)

EXEMPT = {"login", "create_token", "create_payment"}
Protected = idempotent.route_class(
    mode="attempt", operation="app:v1", exempt=lambda route: route.name in EXEMPT
)
router = APIRouter(route_class=Protected)


@router.post("/tokens", status_code=201)
@idempotent(mode="attempt", operation="app:v1", store_body=False)
def create_token() -> dict[str, str]:
    return {"token": token_urlsafe()}


@router.post("/login")
def login(name: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    return {"token": name}


@router.post("/orders", status_code=201)
def create_order(item: Annotated[str, Body(embed=True)], customer: Customer, session: Session) -> dict[str, int]:
    insert = text("INSERT INTO orders (customer, item) VALUES (:customer, :item) RETURNING id")
    order = session.scalar(insert, {"customer": customer, "item": item})
    session.commit()
    return {"id": order}


app.include_router(router)
