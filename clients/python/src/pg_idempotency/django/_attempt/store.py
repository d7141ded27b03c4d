"""A store that connects with the settings of a Django database."""

from functools import partial
from typing import Any

from django.db import connections
from django.db.backends.base.creation import TEST_DATABASE_PREFIX

from ..._attempt.pool import Pool, link
from ..._attempt.store import BlockingStore


class AliasSource:
    def __init__(self, using: str) -> None:
        self._connection: Any = connections[using]
        # The test runner and some multi-tenant applications change the settings.
        self._settings = dict(self._connection.settings_dict)

    def is_postgresql(self) -> bool:
        return bool(self._connection.vendor == "postgresql")

    def blocking_store(self) -> BlockingStore:
        """Returns a store on the package's own pool for this database."""
        settings = self._settings
        address = *(settings[name] for name in ("HOST", "PORT", "NAME", "USER")), settings["OPTIONS"].get("service")
        # An idle connection would keep the test runner from dropping its database.
        is_test = (settings["NAME"] or "").startswith(settings["TEST"]["NAME"] or TEST_DATABASE_PREFIX)
        pool = Pool.get(connections, (self._connection.alias, address), keeps_idle=not is_test)
        return BlockingStore(partial(pool.execute, lambda: link(self.connect())))

    def connect(self) -> Any:
        """Opens a driver connection with the alias's settings, outside Django's pool.

        The backend applies its options, such as assume_role, and sends connection_created.
        """
        options = {name: value for name, value in self._settings["OPTIONS"].items() if name != "pool"}
        settings = self._settings | {"OPTIONS": options, "AUTOCOMMIT": True}
        backend = type(self._connection)(settings, self._connection.alias)
        backend.connect()
        return backend.connection
