"""A payments service in Django. ../test_story.py describes its commands."""

import json
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from uuid import UUID

import django
from django.conf import settings
from django.contrib import admin
from django.core.management import call_command
from django.db import DatabaseError, IntegrityError, connection, transaction
from django.db.models import F
from django.test import Client
from django.urls import path

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=[
        *(f"django.contrib.{each}" for each in ("admin", "auth", "contenttypes", "messages", "sessions")),
        "bank",
    ],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}],
    SILENCED_SYSTEM_CHECKS=["admin.E402", "admin.E404", "admin.W411"],
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    STATIC_URL="/static/",
)
django.setup()

from bank.models import Account, Payment  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402

admin.site.register(Payment, list_display=["created_at", "amount", "payer"], search_fields=["memo"])
urlpatterns = [path("admin/", admin.site.urls)]

RETRYABLE = {"40001", "08007", "57P03"}


def orders():
    names = {"payer": "payer_id", "payee": "payee_id", "created": "created_at"}
    for line in sys.stdin:
        yield {names.get(name, name): value for name, value in json.loads(line).items()}


def generate(number):
    call_command("makemigrations", "bank", name="step", interactive=False, verbosity=0)
    call_command("sqlmigrate", "bank", f"{int(number) + 1:04}")


def migrate():
    call_command("migrate")


def open_accounts(*names):
    for name in names:
        print(Account.objects.create(name=name).id)


def load():
    Payment.objects.bulk_create(Payment(**order) for order in orders())


@transaction.atomic
def book(order):
    _, created = Payment.objects.get_or_create(id=order["id"], defaults=order)
    if created:
        amount = Decimal(order["amount"])
        for account, change in sorted([(order["payer_id"], -amount), (order["payee_id"], amount)]):
            Account.objects.filter(id=account).update(balance=F("balance") + change)


def pay_one(order):
    while True:
        try:
            book(order)
        except DatabaseError as error:
            if getattr(error.__cause__, "sqlstate", None) not in RETRYABLE:
                raise
            time.sleep(random.uniform(0, 0.1))
        else:
            os.write(sys.stdout.fileno(), f"{order['id']}\n".encode())  # Threads would mix lines of `print`.
            return


def pay():
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(pay_one, orders()))


@transaction.atomic
def nested():
    Account.objects.create(name="outer")
    try:
        with transaction.atomic():
            Account.objects.create(name="inner")
            Account.objects.create(name="outer")
    except IntegrityError as error:
        print(error.__cause__.sqlstate)
    Account.objects.create(name="after")


def page():
    for each in Payment.objects.select_related("payer").order_by("-created_at")[:10]:
        print(each.id, each.payer.name, each.amount, int(each.created_at.timestamp()))


def browse():
    client, url = Client(), "/admin/bank/payment/"
    client.force_login(User.objects.create_superuser("root"))
    for query in ("", "?p=12", "?o=-1", "?o=2", "?q=INVOICE+77"):
        listed = client.get(url + query).context_data["cl"]
        print(listed.result_count, *(each.id for each in listed.result_list))
    print(client.get(f"{url}{listed.result_list[0].id}/change/").context_data["original"].memo)


def print_column(query, *parameters):
    with connection.cursor() as cursor:
        cursor.execute(query, parameters)
        for (value,) in cursor:
            print(value)


def history(key):
    print_column(
        "SELECT h.data.balance FROM history(accounts) h WHERE h.metadata.id = %s ORDER BY h.metadata.version",
        key,
    )


def receipt(key):
    print_column("SELECT stele_receipt('payments', %s)", UUID(key))


COMMANDS = {each.__name__: each for each in (generate, migrate, load, pay, nested, page, history, receipt)}
(COMMANDS | {"open": open_accounts, "admin": browse})[sys.argv[1]](*sys.argv[2:])
