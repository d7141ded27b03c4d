"""Work that may be repeated, in transactions of Django. The server is the one of PGHOST, PGPORT and so on."""

import os
import random
import time
import uuid

import django
from django.conf import settings
from django.db import DatabaseError, IntegrityError, OperationalError, connection, models, transaction
from psycopg.types.json import Jsonb

settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": os.environ["PGHOST"], "PORT": os.environ["PGPORT"],
    "NAME": os.environ["PGDATABASE"], "USER": os.environ["PGUSER"],
    "OPTIONS": {"application_name": "unlucky-mapper"},
}})
django.setup()
REPEAT = {"40001", "40P01", "55P03", "57P01", "57P02", "57P03"}


class Purchase(models.Model):
    item = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "purchases"
        managed = False


def ask(query, *parameters):
    with connection.cursor() as cursor:
        cursor.execute(query, parameters)
        return cursor.fetchone()


def reserve(key, request):
    # Django reads jsonb as text, unless it is a model's field.
    return ask("SELECT state, response ->> 'item' FROM reserve_request(%s, %s, %s::text, %s)",
               "shop-7", "purchase:v1", key, Jsonb(request))


def purchase(key, item):
    """The models' own work, once for a key. Only who has reserved the key does it."""
    state, before = reserve(key, {"item": item})
    if state != "acquired":
        return f"{before}, replayed"
    made = Purchase.objects.create(item=item)
    ask("SELECT state FROM complete_request(%s, 201)", Jsonb({"id": made.id, "item": item}))
    return f"{item}, new"


def repeating(call):
    """Runs call() as a transaction, again where that can help. The key is the caller's, made before."""
    for attempt in range(8):
        try:
            with transaction.atomic(durable=True):
                return call()
        except OperationalError as error:
            # Without an error of the server's, or with a FATAL one: that of a pooler whose server has gone is 08P01.
            lost = error.__cause__.sqlstate is None or error.__cause__.diag.severity == "FATAL"
            if not lost and error.__cause__.sqlstate not in REPEAT:
                raise
            print("again after", "a lost connection" if lost else error.__cause__.sqlstate)
            connection.close_if_unusable_or_obsolete()
            time.sleep(random.uniform(0, 0.01 * 2**attempt))
    raise TimeoutError("no answer after 8 attempts")


lamp = uuid.uuid4()
print(repeating(lambda: purchase(lamp, "lamp")))

# A savepoint takes the reservation back with the work.
chair = uuid.uuid4()
with transaction.atomic():
    try:
        with transaction.atomic():
            purchase(chair, "")
    except IntegrityError as error:
        print("refused with", error.__cause__.sqlstate)
    print(purchase(chair, "chair"))
try:
    repeating(lambda: purchase(chair, "table"))
except DatabaseError as error:
    print(error.__cause__.sqlstate, error.__cause__.diag.constraint_name)

desk = uuid.uuid4()
with transaction.atomic():
    for _ in range(2):
        print(purchase(desk, "desk"))
