"""A Django migration that installs the SQL edition and sets a retention."""

from datetime import timedelta

from django.db import migrations
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from pg_idempotency import set_retention
from pg_idempotency.django import migration


def keep_keys_for_a_week(_apps: object, editor: BaseDatabaseSchemaEditor) -> None:
    set_retention(editor.connection, "http:v1", timedelta(days=7))


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [
        migration(),
        migrations.RunPython(keep_keys_for_a_week, migrations.RunPython.noop),
    ]
