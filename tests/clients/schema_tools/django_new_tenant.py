"""With django-tenants, a new tenant keeps the contracts. The migration fails unless it is where docs/django.md puts it.

The arguments are the kind of app that gets the page's migration, shared or tenant, and a directory for the apps.
"""

import os
import re
import sys
from datetime import timedelta
from pathlib import Path

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from manual import ROOT, blocks, section
from pg_idempotency import ConfigurationError, configure_operation, install, once, purge
from pg_idempotency._database import statements

PAGE = "django.md", "Add the migration"
TENANT_MODELS = """
from django_tenants.models import DomainMixin, TenantMixin
class Tenant(TenantMixin): pass
class Domain(DomainMixin): pass
"""
EMPTY_MIGRATION = "from django.db import migrations\nclass Migration(migrations.Migration): pass\n"


def set_up(directory: Path, setting: str) -> None:
    """Creates a project in which only `setting` lists the app `shop`, which has the page's migration."""
    [migration] = blocks(*PAGE, "py")
    files = {
        "tenants/models.py": TENANT_MODELS,
        "tenants/migrations/__init__.py": "",
        "shop/migrations/__init__.py": "",
        "shop/migrations/0001_initial.py": EMPTY_MIGRATION,
        "shop/migrations/0002_keys.py": migration,
    }
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    sys.path.insert(0, str(directory))

    lists = {"SHARED_APPS": ["django_tenants", "tenants"], "TENANT_APPS": ["django.contrib.contenttypes"]}
    lists[setting].append("shop")
    settings.configure(
        **lists,
        INSTALLED_APPS=[*lists["SHARED_APPS"], *lists["TENANT_APPS"]],
        TENANT_MODEL="tenants.Tenant",
        TENANT_DOMAIN_MODEL="tenants.Domain",
        DATABASE_ROUTERS=["django_tenants.routers.TenantSyncRouter"],
        DATABASES={"default": {"ENGINE": "django_tenants.postgresql_backend", "NAME": os.environ["PGDATABASE"]}},
    )
    django.setup()
    call_command("makemigrations", "tenants", verbosity=0)
    call_command("migrate_schemas", verbosity=0)


def add_tenant(name: str) -> None:
    apps.get_model("tenants.Tenant")(schema_name=name).save(verbosity=0)


def is_replayed() -> bool:
    return once(connection, "acme:1", "http:v1", "k-1", {}, lambda _: "ordered", commit=True).replayed


statements._sql_edition = (ROOT / "sql/hosted/idempotency.sql").read_text  # The build copies it into the package.
is_shared = sys.argv[1] == "shared"
[advised] = re.findall(r"With django-tenants, [^.]* only\sin\s`(\w+)`", section(*PAGE))
set_up(Path(sys.argv[2]), advised if is_shared else "TENANT_APPS")

if not is_shared:
    install(connection)
configure_operation(connection, "http:v1", retention=timedelta(days=90), commit=True)
assert not is_replayed()
with connection.cursor() as cursor:
    cursor.execute("UPDATE idempotency.idempotency_record SET completed_at = now() - interval '30 days'")
assert purge(connection) == 0

try:
    add_tenant("acme")
except ConfigurationError as error:
    assert not is_shared and advised in str(error)
else:
    assert is_shared
assert purge(connection) == 0
assert is_replayed()
print(f"- with the migration in a {sys.argv[1]} app, a key of 30 days is kept")
