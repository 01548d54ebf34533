"""The examples for Python, as tests for pytest."""

import logging
import time
from collections.abc import Callable

import everlock
import pytest

URL = "redis://127.0.0.1:6379?init=test&prefix=test:"


def test_the_readme(capsys):
    # block python/2
    # block python/3
    # block python/4
    # block python/5
    # block python/6
    # block python/8
    # block python/9
    report_again()
    report()
    report()
    printed = [line.split()[0] for line in capsys.readouterr().out.splitlines()]
    assert printed == ["token", "converting", "importing", "importing", "exporting", "token", "reporting", "reporting"]


def test_fastapi():
    import asyncio

    locks = everlock.Client(URL)
    # block python/10
    sent = []

    async def receive():
        return {"type": "http.request"}

    async def send(message):
        sent.append(message)

    request = {"type": "http", "method": "POST", "path": "/accounts/7", "query_string": b"", "headers": []}
    asyncio.run(api(request, receive, send))
    assert sent[0]["status"] == 200 and b'"token":' in sent[1]["body"]


def test_django():
    import django
    from django.conf import settings
    from django.db import connection, models

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "bank.db"}})
    django.setup()

    class Account(models.Model):
        balance = models.IntegerField(default=0)

        class Meta:
            app_label = "bank"

    with connection.schema_editor() as editor:
        editor.create_model(Account)
    locks, number = everlock.Client(URL), Account.objects.create().pk
    # block python/7
    assert [deposit(None, number).status_code for _ in range(2)] == [200, 200]
    assert Account.objects.get().balance == 2


def test_the_leader_leads_again_after_a_loss():
    locks, tokens = everlock.Client(URL), set()
    # block recipes/12

    def step(token):
        tokens.add(token)
        if len(tokens) == 2:
            raise InterruptedError
        locks.revoke("leader")

    with pytest.raises(InterruptedError):
        lead(locks, step)


def test_an_import_excludes_redis_py():
    import redis

    # block switching/2
    rival = redis.Redis.from_url("redis://127.0.0.1:6379").lock("import")
    acquired = []
    import_all(["a.csv", "b.csv"], lambda _: acquired.append(rival.acquire(blocking=False)))
    assert acquired == [False, False]


def test_metrics():
    from prometheus_client import REGISTRY

    # block metrics/1
    with locks.lock("measured"):
        pass
    deadline = time.monotonic() + 60
    while not REGISTRY.get_sample_value("lock_hold_seconds_count", {"outcome": "released"}):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    assert REGISTRY.get_sample_value("lock_wait_seconds_count", {"outcome": "acquired"}) == 1


def test_spans():
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    # block python/11
    trace.set_tracer_provider(provider)
    with traced.lock("traced") as held:
        token = held.token
    deadline = time.monotonic() + 60
    while len(exporter.get_finished_spans()) < 2:
        assert time.monotonic() < deadline
        time.sleep(0.05)
    spans = [(span.name, (span.attributes or {})["lock.token"]) for span in exporter.get_finished_spans()]
    assert spans == [("lock wait", token), ("lock hold", token)]


def test_a_client_of_the_http_api(capsys):
    # block writing-a-client/1
    assert "writing part 2 with token " in capsys.readouterr().out
