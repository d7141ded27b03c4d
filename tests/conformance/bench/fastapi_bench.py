import os

import fastapi_app
from fastapi import FastAPI
from fastapi_app import create_order, idempotent
from idempotency_header_middleware import IdempotencyHeaderMiddleware
from idempotency_header_middleware.backends import RedisBackend
from redis.asyncio import Redis
from sqlalchemy.ext.asyncio import create_async_engine

MODE = os.environ["MODE"]

if os.environ["APP"] == "fastapi_psycopg":
    fastapi_app.engine = create_async_engine("postgresql+psycopg://", pool_size=10, max_overflow=0)

app = FastAPI()
if MODE == "peer":
    redis = Redis.from_url(os.environ["REDIS_URL"])
    app.add_middleware(IdempotencyHeaderMiddleware, backend=RedisBackend(redis))
elif MODE != "plain":
    idempotent.init_app(app)
route = app.post("/bench", status_code=201, dependencies=[idempotent(mode=MODE)] if MODE == "transaction" else [])
route(idempotent(mode=MODE)(create_order) if MODE == "attempt" else create_order)
