"""FastAPI with one adapter for all write routes. The tables are in schema.sql and services.sql."""

from collections.abc import Iterator
from typing import Annotated

from fastapi import APIRouter, Body, Depends, FastAPI, HTTPException
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from mail import enqueue_receipt, send_invitation
from pg_idempotency.fastapi import Idempotency, after_commit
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

EXEMPT = {"login", "invite", "create_payment"}
Protected = idempotent.route_class(
    mode="transaction", exempt=lambda route: route.name in EXEMPT
)
router = APIRouter(route_class=Protected)


@router.post("/invitations", status_code=204)
@idempotent(mode="attempt", operation="app:v1")
def invite(email: Annotated[str, Body(embed=True)]) -> None:
    send_invitation(email)


@router.post("/codes", status_code=204)
def check_code(code: Annotated[str, Body(embed=True)], customer: Customer, session: Session) -> None:
    """The count survives the 403, with or without a key. The code stands in for one sent to the customer."""
    caller = {"customer": customer}
    if session.scalar(text("SELECT count(*) >= 3 FROM wrong_codes WHERE customer = :customer"), caller):
        raise HTTPException(429)
    if code != "1234":
        session.execute(text("INSERT INTO wrong_codes (customer) VALUES (:customer)"), caller)
        session.commit()
        raise HTTPException(403)


@router.post("/login")
def login(name: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    return {"token": name}


@router.post("/orders", status_code=201)
def create_order(item: Annotated[str, Body(embed=True)], customer: Customer, session: Session) -> dict[str, int]:
    insert = text("INSERT INTO orders (customer, item) VALUES (:customer, :item) RETURNING id")
    order_id = session.scalar(insert, {"customer": customer, "item": item})
    after_commit(session, lambda: enqueue_receipt(order_id))
    session.commit()
    return {"id": order_id}


app.include_router(router)
