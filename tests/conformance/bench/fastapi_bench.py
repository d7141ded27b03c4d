import os

from fastapi import FastAPI
from fastapi_app import create_order, idempotent
from idempotency_header_middleware import IdempotencyHeaderMiddleware
from idempotency_header_middleware.backends import RedisBackend
from redis.asyncio import Redis

app, dependencies = FastAPI(), []
if os.environ["MODE"] == "package":
    idempotent.init_app(app)
    dependencies.append(idempotent())
elif os.environ["MODE"] == "peer":
    backend = RedisBackend(Redis(unix_socket_path=os.environ["REDIS_SOCKET"]))
    app.add_middleware(IdempotencyHeaderMiddleware, backend=backend)
app.post("/bench", status_code=201, dependencies=dependencies)(create_order)
