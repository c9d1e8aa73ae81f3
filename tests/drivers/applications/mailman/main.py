"""GNU Mailman 3 (SQLAlchemy and Alembic): its schema, its migrations down and up again, and a list's life."""

import json
import sys
from datetime import timedelta
from pathlib import Path
from statistics import median
from timeit import repeat, timeit

import alembic.command
from mailman.app.lifecycle import create_list, remove_list
from mailman.app.moderator import handle_message, hold_message
from mailman.config import config
from mailman.core.initialize import initialize
from mailman.database.alembic import alembic_cfg
from mailman.interfaces.action import Action
from mailman.interfaces.bans import IBanManager
from mailman.interfaces.domain import IDomainManager
from mailman.interfaces.listmanager import IListManager
from mailman.interfaces.requests import IListRequests
from mailman.interfaces.subscriptions import ISubscriptionManager, ISubscriptionService
from mailman.interfaces.usermanager import IUserManager
from mailman.testing.helpers import specialized_message_from_string
from zope.component import getUtility

SETTINGS = f"""
[mailman]
layout: here
[database]
class: mailman.database.postgresql.PostgreSQLDatabase
url: postgresql+psycopg2://
[mta]
incoming: mailman.mta.null.NullMTA
[paths.here]
var_dir: {Path.cwd() / "var"}
"""
MESSAGE = "From: eve@example.org\nTo: news@example.com\nMessage-ID: <1>\nSubject: hello\n\ntext\n"


def migrate():
    """Install the newest schema, and then run every migration backwards and forwards."""
    initialize("mailman.cfg")
    config.db.store.close()
    alembic.command.downgrade(alembic_cfg, "51b7f92bd06c")
    alembic.command.upgrade(alembic_cfg, "head")


def fill():
    getUtility(IDomainManager).add("example.com", owners=["owner@example.com"])
    for name in ("news", "old"):
        made = create_list(f"{name}@example.com", ["owner@example.com"])
        made.autoresponse_grace_period = timedelta(days=3, hours=2)
        made.send_welcome_message = False
        made.description = name
    for number in range(12):
        user = getUtility(IUserManager).create_user(f"User{number}@example.org", f"User {number}")
        for each in getUtility(IListManager).mailing_lists:
            address = next(iter(user.addresses))
            ISubscriptionManager(each).register(address, pre_verified=True, pre_confirmed=True)
        config.db.commit()


def change():
    news = getUtility(IListManager).get("news@example.com")
    IBanManager(news).ban("spam@example.org")
    held = hold_message(news, specialized_message_from_string(MESSAGE), reason="not a member")
    config.db.commit()
    print(IListRequests(news).count)
    handle_message(news, held, Action.discard)
    news.members.get_member("user3@example.org").unsubscribe()
    getUtility(IUserManager).delete_user(getUtility(IUserManager).get_user("user4@example.org"))
    remove_list(getUtility(IListManager).get("old@example.com"))
    news.description = "What is new"
    config.db.commit()


def members():
    found = getUtility(ISubscriptionService).find_members("user*", "news.example.com")
    return [each.address.original_email for each in found]


def lists():
    found = getUtility(IListManager).mailing_lists
    return [(each.list_id, each.autoresponse_grace_period, each.members.member_count) for each in found]


def users():
    return sorted(each.display_name for each in getUtility(IUserManager).users)


Path("mailman.cfg").write_text(SETTINGS)
seconds = {"migration": timeit(migrate, number=1)}
fill()
change()
print(members(), lists(), users(), sep="\n")
if sys.argv[1:] == ["time"]:
    for page in (members, lists, users):
        seconds[page.__name__] = median(repeat(page, config.db.abort, number=1, repeat=21))
    print(json.dumps(seconds))
