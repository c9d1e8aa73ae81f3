"""django-ledger: keep books with an older version, upgrade it, and go on with the same books.

The first argument is a folder with the packages in `new`, and the older django-ledger in `old`.
"""

import io
import json
import os
import random
import re
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from statistics import median
from timeit import repeat, timeit

PACKAGES, MODE = Path(sys.argv[1]), "".join(sys.argv[2:])
sys.path[:0] = [str(PACKAGES / each) for each in (("old", "new") if MODE == "old" else ("new",))]

import django  # noqa: E402
from django.conf import settings  # noqa: E402
from django.core.management import call_command  # noqa: E402

CONTEXT = ("django.template.context_processors.request", "django.contrib.auth.context_processors.auth")
settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    STATIC_URL="/static/",
    TIME_ZONE="UTC",
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=[
        *[f"django.contrib.{each}" for each in ("auth", "contenttypes", "sessions", "messages")],
        "django_ledger",
    ],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {"context_processors": CONTEXT},
        }
    ],
)
django.setup()

from django.apps import apps  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402
from django.db.models import Sum  # noqa: E402
from django.test import Client  # noqa: E402
from django.urls import include, path, reverse  # noqa: E402
from django_ledger.models import EntityModel, InvoiceModel, ItemModel, TransactionModel  # noqa: E402

urlpatterns = [path("", include("django_ledger.urls", namespace="django_ledger"))]
YEAR = 2024


def manage(*arguments):
    call_command(*arguments, stdout=(printed := io.StringIO()))
    return printed.getvalue()


def show_books(when):
    print(when, {each._meta.db_table: each.objects.count() for each in apps.get_models(True)})
    totals = TransactionModel.objects.values_list("account__code", "tx_type").annotate(Sum("amount"))
    print([*totals.order_by("account__code", "tx_type")])


def new_entity(name):
    owner, _ = User.objects.get_or_create(username="owner")
    entity = EntityModel.create_entity(name, use_accrual_method=True, admin=owner, fy_start_month=1)
    chart = entity.create_chart_of_accounts(assign_as_default=True, coa_name="Accounts", commit=True)
    entity.populate_default_coa(activate_accounts=True, coa_model=chart)
    at = datetime(YEAR, 1, 2, tzinfo=UTC)
    entity.deposit_capital(Decimal(5000), je_timestamp=at, je_posted=True, ledger_posted=True)
    entity.create_customer({"customer_name": "Zoë's bakery", "description": "Buys advice"})
    entity.create_vendor({"vendor_name": "Landlord", "description": "Lets the office"})
    hour = entity.create_uom("Hour", "h")
    ItemModel.objects.create(  # The new version's create_item_service fails with its own default accounts.
        entity=entity,
        name="Advice",
        uom=hour,
        item_role=ItemModel.ITEM_ROLE_SERVICE,
        item_type=ItemModel.ITEM_TYPE_LABOR,
        earnings_account=entity.get_default_account_for_role("in_operational"),
        cogs_account=entity.get_default_account_for_role("cogs_regular"),
        is_product_or_service=True,
        for_inventory=False,
    )
    entity.create_item_expense("Rent", ItemModel.ITEM_TYPE_OTHER, hour)
    return entity


def drafts(entity, day):
    """An invoice and a bill, with one line each."""
    invoice = entity.create_invoice(entity.get_customers().get(), "net_30", date_draft=day)
    bill = entity.create_bill(entity.get_vendors().get(), "net_30", date_draft=day)
    for paper, name, price in ((invoice, "Advice", "120.50"), (bill, "Rent", "33.25")):
        line = {"unit_cost": Decimal(price), "quantity": 4, "total_amount": None}
        item = entity.get_items_all().get(name=name)
        paper.migrate_itemtxs({item.item_number: line}, paper.ITEMIZE_REPLACE, commit=True)
    return invoice, bill


def approve(entity, paper, day):
    paper.mark_as_review(date_in_review=day, commit=True)
    paper.mark_as_approved(entity_slug=entity.slug, user_model=entity.admin, date_approved=day, commit=True)


def pay(entity, paper, day):
    paper.make_payment(Decimal("100.10"), datetime(YEAR, day.month, day.day, tzinfo=UTC), commit=True)
    paper.mark_as_paid(entity_slug=entity.slug, user_model=entity.admin, date_paid=day, commit=True)
    paper.refresh_from_db()
    print(paper, paper.is_paid(), paper.amount_due, paper.amount_paid)


def trade(entity, day):
    for paper in drafts(entity, day):
        approve(entity, paper, day)
        pay(entity, paper, day)


def pages(entity):
    """Functions that request a page each, by title."""
    client = Client()
    client.force_login(entity.admin)

    def page(name, **arguments):
        def get():
            url = reverse(f"django_ledger:{name}", kwargs={"entity_slug": entity.slug, **arguments})
            answer = client.get(url)
            assert answer.status_code == 200, answer
            return answer.content.decode()

        return get

    invoice = InvoiceModel.objects.filter(ledger__entity=entity).earliest("invoice_number")
    return {
        "list of invoices": page("invoice-list"),
        "an invoice": page("invoice-detail", invoice_pk=invoice.pk),
        "balance sheet": page("entity-bs-year", year=YEAR),
    }


def before_upgrade():
    print(manage("migrate"))
    entity = new_entity("Consulting")
    trade(entity, date(YEAR, 2, 1))
    for paper in drafts(entity, date(YEAR, 3, 1)):
        approve(entity, paper, date(YEAR, 3, 1))
    show_books("before the upgrade")


def main():
    subprocess.run([sys.executable, __file__, PACKAGES, "old"], check=True)
    print(manage("migrate"), manage("migrate"))
    show_books("after the upgrade")
    entity = EntityModel.objects.get()
    for papers in (entity.get_invoices(), entity.get_bills()):
        pay(entity, papers.approved().get(), date(YEAR, 4, 1))
    trade(entity, date(YEAR, 5, 1))
    for title, get in pages(entity).items():  # Transactions of one day come in any order.
        print(title, sorted(re.findall(r"\d[\d,]*\.\d\d\b(?=\s*<)", get())))
    for paper in drafts(entity, date(YEAR, 6, 1)):
        print(paper.itemtransactionmodel_set.all().delete(), paper.delete(force_db_delete=True))
    print(entity.create_customer({"customer_name": "Nobody", "description": "A mistake"}).delete())
    print(entity.get_all_accounts().filter(role="ex_regular", code__gt="6100").delete())
    show_books("at the end")


def show_times():
    seconds = {"migration": timeit(lambda: manage("migrate"), number=1)}
    entity = new_entity("Consulting")
    for month in range(1, 6):
        trade(entity, date(YEAR, month, 3))
    for title, get in pages(entity).items():
        seconds[title] = median(repeat(get, number=1, repeat=11))
    print(json.dumps(seconds))


random.seed(MODE)  # Slugs have random suffixes.
{"": main, "old": before_upgrade, "time": show_times}[MODE]()
