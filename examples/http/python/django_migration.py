"""A Django migration that installs the SQL edition and sets the contracts."""

from datetime import timedelta

from django.db import migrations
from pg_idempotency.django import migration


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [
        migration(
            contracts={
                "http:v1": {"retention": timedelta(days=7)},
                "app:v1": {"retention": timedelta(days=7), "reconcile": False},
            }
        )
    ]
