"""A Django management command, available when "pg_idempotency" is in INSTALLED_APPS."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand
from django.db import DEFAULT_DB_ALIAS, connections

from ..._core.install import purge
from ..._core.purging import DEFAULT_BATCH_SIZE
from ..._database.statements import DEFAULT_SCHEMA


class Command(BaseCommand):
    help = "Deletes idempotency records whose retention has ended."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--database", default=DEFAULT_DB_ALIAS, help="the database alias")
        parser.add_argument("--schema", default=DEFAULT_SCHEMA, help="the schema of the extension or the SQL edition")
        parser.add_argument("--batch-size", type=int, default=DEFAULT_BATCH_SIZE, help="records per transaction")
        parser.add_argument("--time-limit", type=float, help="start no batch after this many seconds")

    def handle(self, *args: Any, **options: Any) -> None:
        limits = {name: options[name] for name in ("batch_size", "time_limit", "schema")}
        count = purge(connections[options["database"]], **limits)
        if options["verbosity"]:
            self.stdout.write(f"{count} records purged")
