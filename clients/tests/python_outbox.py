"""The rows that Python writes to the outbox, in a real PostgreSQL. The relay has tests of its own."""

import asyncio
import json
import unittest
from contextlib import closing
from decimal import Decimal
from importlib import resources

import psycopg
import psycopg2
import sqlalchemy
from case import ROOT
from plimsoll_client import AsyncClient, Client
from plimsoll_client.outbox import outbox
from plimsoll_client.testing import FakeBroker
from postgres import Postgres
from psycopg.rows import dict_row
from python_hosts import Host
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

SCHEMA = (ROOT / "tools/plimsoll/src/relay/schema.sql").read_text()
DEFAULTS = {"retry_delay_ms": 10_000, "result_retention_ms": 3_600_000}
SITE = """
import django, importlib, unittest
from django.conf import settings
backend = {"BACKEND": "plimsoll_client.django_tasks.Backend", "OPTIONS": {"outbox": True}}
settings.configure(DATABASES={"default": %r}, TASKS={"default": backend}, INSTALLED_APPS=["plimsoll_client"])
django.setup()
import django.test
from django.db import NotSupportedError, connection, transaction
from plimsoll_client import Client
from plimsoll_client.django import outbox
from plimsoll_client.testing import FakeBroker
tasks = importlib.import_module("django.tasks" if django.VERSION >= (6,) else "django_tasks")
client, seen = Client(), []
jobs = client.job_queue("shop")
note = jobs.job(name="note")(lambda text: seen.append(text))

@tasks.task(takes_context=True)
def whose(context, text):
    return context.task_result.id

def order(text, is_kept):
    with transaction.atomic():
        outbox(note).enqueue(text)
        transaction.set_rollback(not is_kept)

class Site(django.test.TestCase):
    def assertRuns(self, sent):
        self.assertEqual((sent.task.get_result(sent.id).status, sent.task.get_result(sent.id).args), ("READY", ["a"]))
        client.worker(tasks.default_task_backend.job_queue()).run(until_empty=True)
        self.assertEqual(sent.task.get_result(sent.id).return_value, sent.id)
        self.assertRaises(tasks.exceptions.TaskResultDoesNotExist, whose.get_result, "f" * 32 + ":default")

    def test_the_fake_gets_what_is_committed(self):
        with FakeBroker():
            with self.captureOnCommitCallbacks(execute=True):
                order("rolled back", False), order("kept", True)
                sent = whose.enqueue("a")
                whose.using(priority=9).enqueue(sent.id)
            client.worker(jobs).run(until_empty=True)
            self.assertEqual(seen, ["kept"])
            self.assertRuns(sent)

    def test_without_the_fake(self):
        if connection.vendor == "sqlite":
            return self.assertRaisesRegex(NotSupportedError, "needs PostgreSQL", order, "a", True)
        order("rolled back", False), order("kept", True)
        sent = whose.enqueue("a")
        self.assertEqual((whose.get_result(sent.id).status, whose.get_result(sent.id).args), ("READY", ["a"]))
        with connection.cursor() as cursor:
            cursor.execute("DELETE FROM plimsoll_outbox RETURNING queue, message")
            (_, kept), (name, task) = cursor.fetchall()
        self.assertEqual((kept["payload"], name), ('{"text":"kept"}', "default"))
        tasks.default_task_backend.job_queue().publish(**task)
        self.assertRuns(sent)

connection.creation.create_test_db(verbosity=0)
unittest.main()
"""


def add_trace(message, next):
    message.headers["traceparent"] = f"{message.queue} {message.count}"
    return next()


async def add_trace_async(message, next):
    return await add_trace(message, next)


def charge(amount: str = "", fee: Decimal = Decimal(0)): ...


class Outbox(Host):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.database = Postgres("Python's outbox")
        cls.addClassCleanup(cls.database.close)
        cls.address = {"host": cls.database.host, "user": "shop", "dbname": "postgres"}
        cls.observer = psycopg.connect(**cls.address, autocommit=True, row_factory=dict_row)
        cls.addClassCleanup(cls.observer.close)
        cls.observer.execute(SCHEMA)

    def setUp(self):
        super().setUp()
        self.client = Client(self.broker.url, around_enqueue=[add_trace])
        self.jobs = self.client.job_queue("shop", max_attempts=3)
        self.charge = self.jobs.job(charge)
        self.take_rows()

    def take_rows(self):
        return self.observer.execute("WITH taken AS (DELETE FROM plimsoll_outbox RETURNING *) SELECT * FROM taken ORDER BY id").fetchall()

    def url(self, driver):
        return f"postgresql+{driver}://shop@/postgres?host={self.database.host}"

    def assertCharged(self, *amounts):
        messages = [row["message"] for row in self.take_rows()]
        self.assertEqual([json.loads(message["payload"])["amount"] for message in messages], list(amounts))
        self.assertTrue(all("traceparent" in message["headers"] for message in messages))

    def test_the_migration_has_the_relays_schema(self):
        self.assertEqual(resources.files("plimsoll_client.migrations").joinpath("schema.sql").read_text(), SCHEMA)

    def test_a_row_has_what_a_direct_call_sends(self):
        outbox(self.charge.options(priority=7, delay_ms=5, headers={"a": "%s :b \0 ü"}), self.observer).enqueue(fee=Decimal("9.90"))
        outbox(self.charge.options(key="order 1"), self.observer).enqueue()
        outbox(self.client.queue("plain"), self.observer).publish_all([b"\xff", ("text", {"key": "own"})])
        outbox(self.jobs, self.observer).enqueue("other", unique=True)
        outbox(self.charge, self.observer).enqueue_all([])
        first, keyed, binary, text, unique = self.take_rows()
        headers = {"a": "%s :b \0 ü", "job": "charge", "plimsoll-typed": "fee", "traceparent": "shop 1"}
        line = {"content_type": "application/json", "priority": 7, "delay_ms": 5, "headers": headers, "payload": '{"fee":"9.90"}'}
        self.assertHas(first, queue="shop", message=line, settings={**DEFAULTS, "max_attempts": 3}, member_of=None)
        self.assertEqual((keyed["message"]["idempotency_key"], text["message"]["idempotency_key"]), ("order 1", "own"))
        self.assertHas(binary, queue="plain", settings=None, message={"payload_base64": "/w==", "headers": {"traceparent": "plain 2"}})
        self.assertEqual(unique["settings"]["unique_key"], [{"header": "plimsoll-unique"}])
        self.assertEqual(self.broker.send("GET /api/v1/queue/shop").status, 404)

    def test_a_group_is_stored_depth_first(self):
        inner = self.charge.call("inner").after([self.charge.call("b"), self.charge.call("c")])
        items = [{"amount": "a"}, inner, {"amount": "d"}]
        outbox(self.charge, self.observer).enqueue_all(items, then=self.charge.call("last"), group="import 7", atomic=True)
        rows = self.take_rows()
        names = {row["key"]: json.loads(row["message"]["payload"])["amount"] for row in rows}
        headers = [row["message"]["headers"] for row in rows]
        self.assertEqual(list(names.values()), ["last", "a", "inner", "b", "c", "d"])
        self.assertEqual([names.get(row["member_of"]) for row in rows], [None, "last", "last", "inner", "inner", "last"])
        self.assertEqual([one.get("plimsoll-member") for one in headers], [None, "0", "1", "0", "1", "2"])
        self.assertEqual([row["message"].get("delay_ms") for row in rows], [None, 1, None, 1, 1, 1])
        outer = json.loads(headers[0]["plimsoll-group"])
        self.assertEqual((outer["name"], outer["size"], sorted(outer)), ("import 7", 3, ["check", "name", "origin", "size"]))
        self.assertEqual(json.loads(headers[2]["plimsoll-group"]), {"name": f"member {rows[0]['key']}:1", "size": 2})
        self.assertTrue(all(row["settings"]["groups"] and "idempotency_key" not in row["message"] for row in rows))

    def test_each_kind_of_connection_stores_only_what_it_commits(self):
        three, two = (self.closing(driver.connect(**self.address)) for driver in (psycopg, psycopg2))
        pairs = [(three, three), (three.cursor(), three), (two, two), (two.cursor(), two)]
        for driver in ("psycopg", "psycopg2"):
            engine = sqlalchemy.create_engine(self.url(driver), poolclass=sqlalchemy.NullPool)
            self.assertRaisesRegex(TypeError, "not Engine", outbox, self.charge, engine)
            pairs += [(one, one) for one in map(self.closing, (engine.connect(), Session(engine), scoped_session(sessionmaker(engine))))]
        for connection, transaction in pairs:
            with self.subTest(connection):
                outbox(self.charge, connection).enqueue("rolled back")
                transaction.rollback()
                self.assertIsNone(outbox(self.charge, connection).enqueue_all({"amount": str(number)} for number in range(300)))
                self.assertCharged()
                transaction.commit()
                self.assertCharged(*map(str, range(300)))

    def test_an_async_connection_is_awaited_with_either_client(self):
        async_job = AsyncClient(self.broker.url, around_enqueue=[add_trace_async]).job_queue("shop").job(charge)
        self.assertRaisesRegex(TypeError, "needs an async connection", outbox, async_job, self.observer)

        async def check(connection, transaction):
            for job in (self.charge, async_job):
                await outbox(job, connection).enqueue("rolled back")
                await transaction.rollback()
                await outbox(job, connection).enqueue("kept")
                self.assertCharged()
                await transaction.commit()
                self.assertCharged("kept")

        async def check_all():
            async with await psycopg.AsyncConnection.connect(**self.address) as connection:
                await check(connection, connection)
                await check(connection.cursor(), connection)
            for driver in ("psycopg", "asyncpg"):
                engine = create_async_engine(self.url(driver), poolclass=sqlalchemy.NullPool)
                async with engine.connect() as connection, AsyncSession(engine) as session:
                    await check(connection, connection)
                    await check(session, session)

        asyncio.run(check_all())

    def test_a_site_of_django_and_its_tests(self):
        for database in (self.database.for_django, {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}):
            program = self.script(SITE % database)
            self.assertEqual(program.exit_code(), 0, program.log())


class Fake(unittest.TestCase):
    def test_it_takes_the_place_of_table_and_relay(self):
        client, seen = Client(), []
        jobs = client.job_queue("shop")
        note = jobs.job(name="note")(lambda text: seen.append(text))
        with FakeBroker(), closing(Session(sqlalchemy.create_engine("sqlite://"))) as session:
            for _ in range(2):
                outbox(note, session).enqueue_all([note.call("b").after([note.call("a")])], then=note.call("c"), group="once")
            client.worker(jobs).run(until_empty=True)
        self.assertEqual(seen, ["a", "b", "c"])
