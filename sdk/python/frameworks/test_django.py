"""The README's view in Django with ATOMIC_REQUESTS, on four workers of gunicorn and PostgreSQL."""

import glob
import http.client
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psycopg
import pytest

import readme
from servers import PATIENCE, cluster, free_address, listens, running, source, until

(RECIPE,) = readme.examples("Django and transactions")
WITHOUT_DECORATOR = RECIPE.replace("@transaction.non_atomic_requests", "")
APPLICATION = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import models
from django.urls import path

database = dict(ENGINE="django.db.backends.postgresql", HOST={host!r}, NAME="postgres", USER="postgres")
database.update(ATOMIC_REQUESTS=True, CONN_MAX_AGE=None)
settings.configure(ROOT_URLCONF=__name__, SECRET_KEY="test", DATABASES=dict(default=database))
wsgi = get_wsgi_application()

class Account(models.Model):
    balance = models.IntegerField()

    class Meta:
        app_label = "bank"

{view}
urlpatterns = [path("<int:number>", deposit)]
"""
# Each commit takes 20 ms, as with a distant replica. So an early release loses updates on any machine.
SCHEMA = """
CREATE TABLE bank_account (id integer PRIMARY KEY, balance integer);
INSERT INTO bank_account VALUES (7, 0);
CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.02); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON bank_account INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay();
"""


def program(name):
    return shutil.which(name) or max(glob.glob(f"/usr/lib/postgresql/*/bin/{name}"))


@pytest.fixture(scope="module")
def database():
    with tempfile.TemporaryDirectory() as folder:
        # PostgreSQL refuses to run as root.
        if user := "nobody" if os.geteuid() == 0 else None:
            shutil.chown(folder, user)
        options = {"cwd": folder, "user": user, "stdout": subprocess.DEVNULL}
        flags = ["--username=postgres", "--auth=trust", "--no-sync", "--no-locale", "--encoding=UTF8"]
        subprocess.run([program("initdb"), "data", *flags], check=True, **options)
        with running(program("postgres"), "-D", "data", "-h", "", "-k", folder, "-F", **options):
            until(lambda: subprocess.call([program("pg_isready"), "-q", "-h", folder, "-U", "postgres"]) == 0)
            with psycopg.connect(host=folder, user="postgres", autocommit=True) as connection:
                connection.execute(SCHEMA)
                yield connection


def deposit(times, view, database, folder):
    """Returns the number of responses with each status, and the balance."""

    def post(_):
        with closing(http.client.HTTPConnection(*address, timeout=PATIENCE)) as connection:
            connection.request("POST", "/7")
            return connection.getresponse().status

    database.execute("UPDATE bank_account SET balance = 0")
    with cluster() as nodes, ThreadPoolExecutor(8) as pool:
        (folder / "bank.py").write_text(source(nodes, APPLICATION.format(host=database.info.host, view=view)))
        address = free_address()
        options = ["--preload", "--workers=4", "--bind={}:{}".format(*address)]
        with running(sys.executable, "-m", "gunicorn", *options, "bank:wsgi", cwd=folder):
            until(lambda: listens(address))
            statuses = Counter(pool.map(post, range(times)))
    (balance,) = database.execute("SELECT balance FROM bank_account").fetchone()
    print(f"{balance} of {times} increments remain")
    return statuses, balance


def test_the_recipe_keeps_all_increments(database, tmp_path):
    assert deposit(200, RECIPE, database, tmp_path) == ({200: 200}, 200)


def test_a_lock_inside_the_transaction_loses_increments(database, tmp_path):
    statuses, balance = deposit(200, WITHOUT_DECORATOR.replace("durable=True", ""), database, tmp_path)
    assert statuses == {200: 200}
    assert 0 < balance < 200


def test_django_refuses_the_recipe_inside_a_transaction(database, tmp_path):
    assert deposit(2, WITHOUT_DECORATOR, database, tmp_path) == ({500: 2}, 0)


def test_a_busy_lock_is_a_conflict(database: psycopg.Connection, tmp_path: Path) -> None:
    view = RECIPE.replace("wait=10", "wait=0") + 'locks.lock("account:7", lease=300).hold()'
    assert deposit(1, view, database, tmp_path) == ({409: 1}, 0)


@pytest.mark.parametrize(
    ("loss", "status", "balance"), [("held.wait_lost()", 503, 0), ("transaction.on_commit(held.wait_lost)", 200, 1)]
)
def test_the_status_after_a_loss_tells_whether_the_deposit_is_committed(
    database: psycopg.Connection, tmp_path: Path, loss: str, status: int, balance: int
) -> None:
    view = RECIPE.replace("wait=10", "lease=5, max_hold=0.01").replace("account.save()", f"account.save(); {loss}")
    assert deposit(1, view, database, tmp_path) == ({status: 1}, balance)
