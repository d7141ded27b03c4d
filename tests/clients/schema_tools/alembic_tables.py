"""What SQLAlchemy and Alembic take for the application's. The server is the one of PGHOST and so on."""

import warnings

from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import Text, create_engine
from sqlalchemy.exc import SAWarning
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

warnings.simplefilter("ignore", SAWarning)  # types of the extension's tables that it does not know


class Base(DeclarativeBase):
    pass


class Account(Base):
    """Has the name of one of the extension's tables."""

    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    owner: Mapped[str] = mapped_column(Text)


def differences(engine):
    """What 'alembic revision --autogenerate' would write into a migration."""
    with engine.connect() as connection:
        found = compare_metadata(MigrationContext.configure(connection), Base.metadata)
    return {each[0] if isinstance(each, tuple) else each[0][0] for each in found}


def check(what, wanted, got):
    if wanted != got:
        raise SystemExit(f"FAILED: {what}\n  wanted: {wanted}\n  got:    {got}")
    print("-", what)


everything = create_engine("postgresql+psycopg://")
own = create_engine("postgresql+psycopg://", connect_args={"options": "-c search_path=public"})

Base.metadata.create_all(everything)
check("with the extension on the path a model of a taken name gets no table", {"add_table"}, differences(own))
check("and a migration would drop the extension's tables", True, "remove_table" in differences(everything))
Base.metadata.create_all(own)
check("a path without it makes the model's table", set(), differences(own))
