"""The set-ups in which healthy.py runs its jobs. Each gets its connection in another way, as `workers` shows."""

SET_UPS = {
    "python": """
        psycopg psycopg-writable-by-option psycopg-async psycopg2 asyncpg
        sqlalchemy sqlalchemy-psycopg2 sqlalchemy-connection sqlalchemy-scoped sqlalchemy-pool-of-one
        sqlalchemy-null-pool sqlalchemy-static-pool sqlalchemy-comments sqlalchemy-writable-by-hook
        sqlalchemy-writable-by-hook-on-connection sqlalchemy-writable-by-option sqlalchemy-replica
        sqlalchemy-async sqlalchemy-async-psycopg sqlalchemy-async-connection sqlalchemy-async-writable-by-hook
        django django-pool django-db-connection-pool django-server-side-binding django-comments
        flask-route flask-attempt-pool-route flask-transaction-route""".split(),
    "typescript": """
        node-postgres node-postgres-client postgres.js postgres.js-writable-by-option drizzle drizzle-postgres.js
        prisma knex kysely sequelize typeorm fetch-route fetch-transaction-route""".split(),
    "rust": "sqlx sqlx-on-primary axum-route axum-transaction-route".split(),
}
# A renewal uses the session's engine, and so runs none of the session's hooks.
WITHOUT_RENEWALS = [name for name in SET_UPS["python"] if "by-hook" in name]
WITHOUT_ISOLATION = [
    "psycopg2",  # The package begins its transaction with a query, after which `record` cannot set the level.
    "sqlx",  # Without the crate's setting, Pgpool-II also sends SET TRANSACTION to the standby, which warns.
]
