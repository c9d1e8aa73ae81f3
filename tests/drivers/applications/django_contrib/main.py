"""Django's contrib apps with default settings: migrate, work in the admin, loaddata and flush.

The database comes from PGHOST and its like. The program prints what it sees, without generated ids.
"""

import io
import json
import os
import sys
from pathlib import Path
from statistics import median
from timeit import repeat, timeit

import django
from django.conf import settings
from django.core.management import call_command

APPS = ("admin", "auth", "contenttypes", "sessions", "messages", "sites", "flatpages", "redirects")
settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    SITE_ID=1,
    STATIC_URL="/static/",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=[f"django.contrib.{each}" for each in APPS],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
        "django.contrib.flatpages.middleware.FlatpageFallbackMiddleware",
        "django.contrib.redirects.middleware.RedirectFallbackMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "OPTIONS": {
                "loaders": [
                    (
                        "django.template.loaders.locmem.Loader",
                        {"flatpages/default.html": "{{ flatpage.content }}"},
                    ),
                    "django.template.loaders.app_directories.Loader",
                ],
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ],
            },
        }
    ],
)
django.setup()

from django.apps import apps  # noqa: E402
from django.contrib import admin  # noqa: E402
from django.contrib.admin.models import LogEntry  # noqa: E402
from django.contrib.auth.models import Group, Permission, User  # noqa: E402
from django.contrib.flatpages.models import FlatPage  # noqa: E402
from django.contrib.sites.models import Site  # noqa: E402
from django.test import Client  # noqa: E402
from django.urls import path  # noqa: E402

urlpatterns = [path("admin/", admin.site.urls)]
PASSWORD = "a long word of 2 parts"


def manage(*arguments, **options):
    call_command(*arguments, stdout=(printed := io.StringIO()), **options)
    return printed.getvalue()


def show_counts(when):
    print(when, {each._meta.db_table: each.objects.count() for each in apps.get_models(True)})


def post(client, page, **fields):
    answer = client.post(f"/admin/{page}/", fields)
    assert answer.status_code == 302, answer.content


def logged_in():
    User.objects.create_superuser("root", "root@example.com", PASSWORD)
    client = Client()
    post(client, "login", username="root", password=PASSWORD)
    return client


def work():
    client = logged_in()
    post(client, "sites/site/add", domain="shop.example.com", name="Shop")
    shop = Site.objects.get(name="Shop").pk
    rights = Permission.objects.filter(content_type__app_label="flatpages").values_list("pk", flat=True)
    post(client, "auth/group/add", name="editors", permissions=[*rights])
    post(client, "auth/user/add", username="zoë", password1=PASSWORD, password2=PASSWORD)
    group, user = Group.objects.get(), User.objects.get(username="zoë")
    joined = {"date_joined_0": "2026-03-29", "date_joined_1": "12:00"}
    flags = {"is_active": "on", "is_staff": "on"}
    post(client, f"auth/user/{user.pk}/change", username="zoë", groups=[group.pk], **joined, **flags)
    print(sorted(User.objects.get(pk=user.pk).get_all_permissions()))

    editor = Client()
    post(editor, "login", username="zoë", password=PASSWORD)
    post(editor, "flatpages/flatpage/add", url="/about/", title="About", content="We sell.", sites=[1, shop])
    for site in (1, shop):
        post(client, "redirects/redirect/add", site=site, old_path="/old/", new_path="/about/")
    print(Client().get("/old/", follow=True).content, editor.get("/admin/auth/user/").status_code)
    print(client.post("/admin/auth/group/add/", {"name": "editors"}).status_code)
    for page in (
        "",
        "auth/user/?q=ZO",
        "auth/user/?o=-1",
        "flatpages/flatpage/",
        "redirects/redirect/?q=old",
    ):
        answer = client.get(f"/admin/{page}")
        listed = answer.context_data.get("cl")
        print(page, answer.status_code, listed and [str(each) for each in listed.result_list])
    show_counts("after the work")
    fixture = Path("fixture.json")
    fixture.write_text(manage("dumpdata", exclude=["contenttypes", "auth.permission"], natural_foreign=True))

    post(client, f"auth/group/{group.pk}/delete", post="yes")
    post(client, f"sites/site/{shop}/delete", post="yes")
    post(client, "auth/user", action="delete_selected", _selected_action=[user.pk], post="yes")
    print([(each.object_repr, each.action_flag) for each in LogEntry.objects.order_by("pk")])
    client.post("/admin/logout/")
    manage("clearsessions")
    show_counts("after the deletes")
    return fixture


def main():
    print(manage("migrate"), manage("migrate"), manage("makemigrations", check=True, dry_run=True))
    show_counts("after migrate")
    fixture = work()
    manage("flush", interactive=False)
    show_counts("after flush")
    print(manage("loaddata", fixture))
    show_counts("after loaddata")
    Site.objects.create(domain="new.example.com", name="New")
    User.objects.create_user("new").groups.add(Group.objects.create(name="new"))
    print([each.name for each in FlatPage.objects.get().sites.order_by("pk")])
    print([*User.objects.order_by("pk").values_list("username", "groups__name")])
    print(manage("inspectdb"))
    for app in ("admin", "flatpages", "redirects", "sites", "sessions", "auth", "contenttypes"):
        print(manage("migrate", app, "zero"))
    print(manage("migrate"))
    show_counts("after migrating again")
    client = logged_in()
    for name in ("Shop", "The shop"):
        post(client, "sites/site/1/change", domain="example.com", name=name)


def show_times():
    seconds = {"migration": timeit(lambda: manage("migrate"), number=1)}
    client = logged_in()
    User.objects.bulk_create(User(username=f"user{each}") for each in range(50))

    def get(page):
        assert client.get(f"/admin/{page}").status_code == 200

    for title, request in {
        "list of users": lambda: get("auth/user/"),
        "form of a user": lambda: get("auth/user/1/change/"),
        "saving a site": lambda: post(client, "sites/site/1/change", domain="example.com", name="Shop"),
    }.items():
        seconds[title] = median(repeat(request, number=1, repeat=21))
    print(json.dumps(seconds))


if sys.argv[1:] == ["time"]:
    show_times()
else:
    main()
