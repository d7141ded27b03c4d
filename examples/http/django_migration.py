"""A Django migration that installs the SQL edition and sets a retention."""

from datetime import timedelta

from django.db import migrations
from pg_idempotency.django import migration


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [migration(retention={"http:v1": timedelta(days=7)})]
