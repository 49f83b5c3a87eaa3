"""`plimsoll relay` between a real PostgreSQL and a broker. All cases share those two, and each has its own database and queues."""

import itertools
import json
import os
import re
import shutil
import subprocess
import time
import unittest
from contextlib import ExitStack, closing
from pathlib import Path
from signal import SIGKILL, SIGTERM
from urllib.request import ProxyHandler, build_opener

import psycopg
from brokers import Brokers, reserve_port, with_clock
from opentelemetry.sdk.trace import TracerProvider
from plimsoll_client import Client
from plimsoll_client.opentelemetry import instrument
from plimsoll_client.outbox import outbox
from postgres import Postgres
from testkit import Program, clear_environment, make_certificate, until

clear_environment()
PLIMSOLL = os.environ["PLIMSOLL"]
BY_ACCOUNT = [{"header": "account"}]
MEND = "UPDATE plimsoll_outbox SET error = NULL, message = (message::jsonb - 'priority')::json"
names = (f"case{nth}" for nth in itertools.count())


def setUpModule():
    global stack, server, brokers, schema
    stack = unittest.enterModuleContext(ExitStack())
    server = stack.enter_context(closing(Postgres("the relay", listen_addresses="127.0.0.1", port=reserve_port(stack), autovacuum="off")))
    brokers = Brokers(stack, 1, None, PLIMSOLL)
    schema = subprocess.run([PLIMSOLL, "relay", "--schema"], check=True, capture_output=True, text=True).stdout


def good(payload, account=None):
    return {"payload": str(payload), "headers": {"account": account} if account else {}}


def bad(payload, account=None):
    return good(payload, account) | {"priority": 99}


def payloads(messages):
    return [message["payload"] for message in messages]


class RelayCase(unittest.TestCase):
    def setUp(self):
        self.queue = self.name = next(names)
        self.node, self.ask = brokers.nodes[0], brokers.nodes[0].ask
        with self.connect("postgres") as connection:
            connection.execute(f"CREATE DATABASE {self.name}")
        self.database = self.connect()
        self.sql = self.database.execute
        self.sql(schema)
        self.client = self.enterContext(closing(Client(self.node.url, token=self.node.token)))

    def connect(self, name=None):
        connection = psycopg.connect(host=server.host, port=server.settings["port"], user="shop", dbname=name or self.name, autocommit=True)
        return self.enterContext(closing(connection))

    def relay(self, rights=("publish", "declare"), user="shop", query="sslmode=disable"):
        environment = {
            "DATABASE_URL": f"postgres://{user}@127.0.0.1:{server.settings['port']}/{self.name}?{query}",
            "PLIMSOLL_URL": self.node.url,
            "PLIMSOLL_TOKEN": self.node.create_token(rights=rights)["token"],
        }
        return self.enterContext(closing(Program([PLIMSOLL, "relay", "--metrics-listen", "127.0.0.1:0"], environment)))

    def until(self, condition, *relays, seconds=30):
        try:
            until(condition, seconds)
        except AssertionError:
            rows = self.sql("SELECT id, left(queue, 30), left(message::text, 80), error FROM plimsoll_outbox ORDER BY 4 DESC LIMIT 9")
            self.fail("\n".join(["the condition never came true", *map(str, rows), *(relay.log()[-2000:] for relay in relays)]))

    def logs(self, relay, text):
        self.until(lambda: text in relay.log(), relay)

    def metrics(self, relay):
        self.logs(relay, "/metrics")
        with build_opener(ProxyHandler({})).open(re.search(r"http://\S+/metrics", relay.log())[0]) as response:
            samples = re.findall(r"^plimsoll_relay_(.*) (\S+)$", response.read().decode(), re.M)
        return {name: float(value) for name, value in samples}

    def declare(self, queue=None, **settings):
        self.node.send(f"PUT /api/v1/queue/{queue or self.queue}", settings).expect_success()

    def insert(self, *messages, queue=None, settings="{}", connection=None):
        """A message that is text goes in as it is."""
        texts = [message if isinstance(message, str) else json.dumps(message) for message in messages]
        sql = "INSERT INTO plimsoll_outbox (queue, settings, message) SELECT %s, %s::json, unnest(%s::text[])::json"
        (connection or self.database).execute(sql, [self.queue if queue is None else queue, settings, texts])

    def count(self, condition="true"):
        return self.sql(f"SELECT count(*) FROM plimsoll_outbox WHERE {condition}").fetchone()[0]

    def leaves(self, relay, waiting=0, failed=0):
        self.until(lambda: (self.count("error IS NULL"), self.count("error IS NOT NULL")) == (waiting, failed), relay)

    def take(self, count=0, queue=None):
        """Receives and acknowledges all that is ready, and at least so many."""
        path, taken = f"queue/{queue or self.queue}", []

        def is_all():
            while messages := self.ask("POST", f"{path}/receive", max=32)["messages"]:
                self.ask("POST", f"{path}/ack", receipts=[message["receipt"] for message in messages])
                taken.extend(messages)
            return len(taken) >= count

        self.until(is_all)
        return taken

    def held(self):
        sql = """SELECT concat_ws('/', (pg_control_system()).system_identifier, oid, 'plimsoll_outbox'::regclass::oid)
            FROM pg_database WHERE datname = current_database()"""
        return self.ask("POST", f"queue/{self.queue}/held-keys", holder=self.sql(sql).fetchone()[0])["held"]

    def jobs(self, queue=None, **settings):
        jobs = self.client.job_queue(queue or self.queue, **settings)

        @jobs.job
        def mail(number): ...

        @jobs.job(unique=True)
        def sync(number): ...

        return mail, sync


class Rows(RelayCase):
    def test_order_within_and_between_transactions(self):
        relay, slow = self.relay(), self.connect()
        with slow.transaction():
            self.insert(good("late"), connection=slow)
            self.insert(*map(good, range(2_200)))
            with self.database.transaction(force_rollback=True):
                self.insert(good("rolled back"))
            for number in range(2_200, 2_250):
                self.insert(good(number))
            self.leaves(relay)
        self.insert(good("after late"))
        self.leaves(relay)
        self.assertEqual(payloads(self.take()), [*map(str, range(2_250)), "late", "after late"])

    def test_the_insert_of_the_manual(self):
        page = (Path(__file__).parents[3] / "docs/reference/outbox.md").read_text()
        self.declare("mail")
        self.sql(re.search(r"INSERT INTO plimsoll_outbox[^;]*;", page)[0])
        self.leaves(self.relay())
        [message] = self.take(queue="mail")
        self.assertEqual((message["headers"], json.loads(message["payload"])), ({"job": "send_receipt"}, {"order": 7}))

    def test_a_notification_wakes_it(self):
        relay, began = self.relay(), time.monotonic()
        for number in range(20):
            self.insert(good(number))
            self.leaves(relay)
        # By its looks alone it would move one row a second.
        self.assertLess(time.monotonic() - began, 15)

    def test_options_and_traces_are_those_of_a_direct_call(self):
        provider, direct = TracerProvider(), f"{self.queue}-direct"
        instrument(self.client, tracer_provider=provider)
        options = {"priority": 7, "fairness_key": "é", "correlation_id": "c", "headers": {"own": "\"\\"}, "ttl_ms": 600_000}
        with provider.get_tracer("test").start_as_current_span("request") as span:
            self.jobs(direct, max_attempts=2)[0].options(**options).enqueue("\0 😀")
            outbox(self.jobs(max_attempts=2)[0].options(**options), self.database).enqueue("\0 😀")
        self.leaves(self.relay())
        [expected], [message] = self.take(queue=direct), self.take()
        for each in (expected, message):
            self.assertIn(f"{span.get_span_context().trace_id:032x}", each["headers"].pop("traceparent"))
            self.assertTrue(500_000 < each["expires_ms"] - each["published_ms"] <= 600_000)
        fields = ("payload", "headers", "priority", "fairness_key", "correlation_id", "content_type")
        self.assertEqual([message[field] for field in fields], [expected[field] for field in fields])
        self.assertEqual(self.ask("GET", f"queue/{self.queue}")["settings"], self.ask("GET", f"queue/{direct}")["settings"])

    def test_a_delay_counts_from_the_insert(self):
        self.insert(good("due") | {"delay_ms": 3_600_000}, good("later") | {"delay_ms": 7_200_000})
        self.sql("UPDATE plimsoll_outbox SET created_at = created_at - interval '1 hour'")
        self.leaves(self.relay())
        self.assertEqual(payloads(self.take(1)), ["due"])
        self.assertEqual(self.ask("GET", f"queue/{self.queue}")["messages"]["delayed"], 1)

    def test_the_users_own_key(self):
        queue, relay = self.client.queue(self.queue), self.relay()
        self.declare()
        queue.publish("direct", key="direct")
        for _ in range(2):
            keys = ("direct", "own", "own")
            outbox(queue, self.database).publish_all([(key, {"key": key}) for key in keys])
            self.leaves(relay)
        self.assertTrue(queue.publish("own", key="own").duplicate)
        outbox(queue, self.database).publish("other content", key="own")
        self.leaves(relay, failed=1)
        self.assertEqual(payloads(self.take()), ["direct", "own"])

    def test_a_topic_is_created_and_takes_messages_and_jobs(self):
        orders, relay = self.client.topic(self.queue, retention_ms=3_600_000), self.relay()
        outbox(orders, self.database).publish("first")
        outbox(orders, self.database).enqueue("placed", {"order": 7})
        outbox(orders, self.database).publish("delayed", delay_ms=600_000)
        node = f"""
            import {{ Client, outbox }} from 'plimsoll-client'
            import pg from 'pg'
            const database = new pg.Pool({{ connectionString: 'postgres://shop@127.0.0.1:{server.settings["port"]}/{self.name}' }})
            await outbox(new Client().topic('{self.queue}-node', {{ retentionMs: 3_600_000 }}), database).enqueue('placed', 8)
            await database.end()
        """
        subprocess.run(["node", "--input-type=module", "-e", node], cwd=os.environ["NODE_PROJECT"], check=True)
        self.leaves(relay, failed=1)
        for name, expected in ((self.queue, ["first", '{"order":7}']), (f"{self.queue}-node", ["8"])):
            self.assertEqual(self.ask("GET", f"queue/{name}")["settings"]["topic"]["retention_ms"], 3_600_000)
            self.client.topic(name).subscription(f"{name}-billing").declare()
            self.assertEqual(payloads(self.take(len(expected), f"{name}-billing")), expected)

    def test_unique_jobs_in_a_new_queue_and_in_an_old_one(self):
        old, relay = f"{self.queue}-old", self.relay()
        self.declare(old)
        for queue in (self.queue, old):
            sync = outbox(self.jobs(queue)[1], self.database)
            for numbers, expected in (([1, 2, 1], 2), ([1], 1)):
                for number in numbers:
                    sync.enqueue(number)
                self.leaves(relay)
                self.assertEqual(len(self.take(queue=queue)), expected)


class Groups(RelayCase):
    def numbers(self, count):
        return [json.loads(payload)["number"] for payload in payloads(self.take(count))]

    def test_larger_than_a_batch_and_than_its_queue(self):
        self.declare(max_queue_depth=10)
        mail, _ = self.jobs()
        outbox(mail, self.database).enqueue_all(({"number": number} for number in range(1_100)), then=mail.call("last"))
        self.leaves(self.relay())
        *members, last = self.take(1_101)
        self.assertEqual([json.loads(payload)["number"] for payload in payloads(members)], list(range(1_100)))
        self.assertEqual(json.loads(last["headers"]["plimsoll-group-counts"]), {"acked": 1_100, "failed": 0, "open": 0})

    def test_nested_between_other_rows(self):
        mail, _ = self.jobs()
        rows = outbox(mail, self.database)
        rows.enqueue("before")
        inner = [mail.call(name).after([mail.call(f"{name}1"), mail.call(f"{name}2")]) for name in "ab"]
        rows.enqueue_all([*inner, mail.call("c")], then=mail.call("last"))
        rows.enqueue("after")
        self.leaves(self.relay())
        numbers = self.numbers(10)
        self.assertEqual(numbers[:7], ["before", "a1", "a2", "b1", "b2", "c", "after"])
        self.assertEqual((sorted(numbers[7:9]), numbers[9:]), (["a", "b"], ["last"]))

    def test_atomic_members_wait_for_the_last_one(self):
        mail, _ = self.jobs()
        outbox(mail, self.database).enqueue_all(({"number": number} for number in range(3)), then=mail.call("last"), atomic=True)
        self.sql("""UPDATE plimsoll_outbox SET message = (message::jsonb || '{"priority": 99}')::json WHERE id = 4""")
        relay = self.relay()
        self.leaves(relay, failed=1)
        self.assertEqual(self.ask("POST", f"queue/{self.queue}/receive", wait_ms=100)["messages"], [])
        self.sql(MEND)
        self.assertEqual(self.numbers(4), [0, 1, 2, "last"])

    def test_the_members_of_a_failed_follower_fail_and_go_on_with_it(self):
        self.declare()
        mail, _ = self.jobs()
        outbox(mail, self.database).enqueue_all([mail.call(1), mail.call(3).after([mail.call(2)])], then=mail.call("last"))
        outbox(mail, self.database).enqueue("other")
        # It has no right to turn groups on.
        self.leaves(self.relay(rights=["publish"]), failed=4)
        self.assertEqual(self.numbers(1), ["other"])
        self.ask("PATCH", f"queue/{self.queue}", groups=True)
        self.sql("UPDATE plimsoll_outbox SET error = NULL WHERE id = 1")
        self.assertEqual(self.numbers(4), [1, 2, 3, "last"])


class Refusals(RelayCase):
    def test_a_missing_queue_waits_for_settings_or_for_an_operator(self):
        other, relay = f"{self.queue}-other", self.relay()
        self.insert(good(1), settings=None)
        self.insert(good(1), settings=None, queue=other)
        for queue in (self.queue, other):
            self.logs(relay, f'queue "{queue}"')
        self.insert(good(2), settings='{"max_attempts": 3}')
        self.declare(other)
        self.leaves(relay)
        self.assertEqual(self.ask("GET", f"queue/{self.queue}")["settings"]["max_attempts"], 3)
        self.assertEqual([payloads(self.take()), payloads(self.take(queue=other))], [["1", "2"], ["1"]])

    def test_no_row_passes_one_whose_settings_are_refused(self):
        relay = self.relay()
        self.insert(good("a0", "a"), settings='{"no such setting": 1}')
        self.logs(relay, "no such setting")
        self.insert(good("a1", "a"), settings=json.dumps({"ordering_key": BY_ACCOUNT}))
        self.leaves(relay)
        self.assertEqual(payloads(self.take(2)), ["a0", "a1"])

    def test_more_full_queues_than_connections_hold_up_no_other(self):
        full, relay = [f"{self.queue}-{nth}" for nth in range(20)], self.relay()
        for queue in full:
            self.insert(*map(good, range(3)), queue=queue, settings='{"max_queue_depth": 2}')
        self.leaves(relay, waiting=20)
        began = time.monotonic()
        for number in range(30):
            self.insert(good(number))
            self.leaves(relay, waiting=20)
        self.assertLess(time.monotonic() - began, 15)
        self.assertEqual(payloads(self.take(3, full[0])), ["0", "1", "2"])

    def test_a_bad_row_holds_up_nothing_in_a_plain_queue(self):
        self.insert(*(bad(number) if number in (0, 70, 71) else good(number) for number in range(100)))
        relay = self.relay()
        self.leaves(relay, failed=3)
        self.assertEqual(payloads(self.take()), [str(number) for number in range(100) if number not in (0, 70, 71)])
        self.assertEqual(self.count("error ~ 'priority'"), 3)
        self.logs(relay, f'row 71 of queue "{self.queue}" has failed')
        self.until(lambda: not self.held(), relay)

    def test_a_bad_row_holds_up_only_its_ordering_key(self):
        self.declare(ordering_key=BY_ACCOUNT)
        relay, long = self.relay(), os.urandom(2_000).hex()
        self.insert(good("a0", "a"), bad("a1", "a"), bad("b1", "b"), good("a2", "a"), good("c", "c"), bad("none"), bad("long", long))
        self.leaves(relay, waiting=1, failed=4)
        self.insert(good("b2", "b"), good("a3", "a"), good("d", "d"))
        self.leaves(relay, waiting=3, failed=4)
        self.assertEqual(payloads(self.take()), ["a0", "c", "d"])
        self.sql(f"{MEND} WHERE id = 2")
        self.assertEqual(payloads(self.take(3)), ["a1", "a2", "a3"])
        self.sql("DELETE FROM plimsoll_outbox WHERE error IS NOT NULL")
        self.assertEqual(payloads(self.take(1)), ["b2"])

    def test_no_row_passes_one_that_is_too_large(self):
        self.declare(ordering_key=BY_ACCOUNT)
        self.insert(good("b0", "b"), good("x" * 300_000, "b"), good("b1", "b"), good("d", "d"))
        self.leaves(self.relay(), waiting=1, failed=1)
        self.assertEqual(payloads(self.take()), ["b0", "d"])

    def test_no_row_passes_one_that_the_broker_refuses_alone(self):
        self.declare(ordering_key=BY_ACCOUNT, max_bytes=100_000)
        own = {"idempotency_key": "own"}
        self.insert(good("a0", "a") | own, good("a1", "a") | own, good("a2", "a"))
        self.insert(good("x" * 200_000, "b"), good("b1", "b"), good("d", "d"))
        self.leaves(self.relay(), waiting=2, failed=2)
        self.assertEqual(payloads(self.take()), ["a0", "d"])

    def test_a_row_that_cannot_be_read_in_full_holds_up_its_key(self):
        self.declare(ordering_key=BY_ACCOUNT)
        self.insert(good("number", 7), good("text", "7"), good("\ud800", "a"), good("a1", "a"), good("d", "d"))
        self.leaves(self.relay(), waiting=2, failed=2)
        self.assertEqual(payloads(self.take()), ["d"])

    def test_large_and_odd_rows(self):
        self.declare(max_payload_bytes=3 << 20)
        fine = ["\0", "x" * (2 << 20), *["y" * 600_000] * 8, "end"]
        odd = ["[]", "null", '"text"', "{}", '{"payload": "\\ud800"}', '{"payload": 1e999}', "[" * 200 + "]" * 200]
        wrong = [{"queue": "other"}, {"headers": 5}, {"idempotency_key": "k" * 256}, {"delay_ms": -1}, {"\0": 1}, good("x" * (5 << 20))]
        self.insert(*odd, *(good("") | fields for fields in wrong), *map(good, fine))
        for queue in ("a\nb", "é" * 300, "a/b? é"):
            self.insert(good(""), queue=queue)
        # No URL can have these.
        for queue in ("", ".", ".."):
            self.assertRaises(psycopg.errors.CheckViolation, self.insert, good(""), queue=queue)
        self.leaves(self.relay(), failed=len(odd) + len(wrong) + 2)
        self.assertEqual([message.get("payload", "\0") for message in self.take()], fine)
        self.assertEqual(len(self.take(queue="a%2Fb%3F%20%C3%A9")), 1)


class FullDisk(RelayCase):
    def test_rows_of_50_queues_wait_in_the_table_and_each_arrives_once_and_in_order(self):
        self.node = Brokers(self.enterContext(ExitStack()), 1, 64, PLIMSOLL).nodes[0]
        self.ask, queues = self.node.ask, [f"{self.queue}-{nth}" for nth in range(50)]
        for queue in queues:
            self.insert(*(good(f"{number} {os.urandom(15_000).hex()}") for number in range(60)), queue=queue)
        relay, taken = self.relay(), {queue: [] for queue in queues}
        self.until(lambda: "for disk" in relay.log(), relay, seconds=300)
        self.assertGreater(self.count(), 0)

        def is_drained():
            is_last = not self.count()
            for queue in self.ask("GET", "queue")["queues"]:
                taken[queue["name"]] += [int(payload.split()[0]) for payload in payloads(self.take(queue=queue["name"]))]
            return is_last

        self.until(is_drained, relay, seconds=300)
        self.assertEqual(taken, {queue: list(range(60)) for queue in queues})


class Setup(RelayCase):
    def test_the_least_rights_on_both_sides(self):
        self.sql("CREATE ROLE relay LOGIN; GRANT SELECT, UPDATE, DELETE ON plimsoll_outbox TO relay")
        self.sql("CREATE ROLE web; GRANT INSERT ON plimsoll_outbox TO web")
        self.declare(ordering_key=BY_ACCOUNT)
        self.sql("SET ROLE web")
        self.insert(bad(1, "a"), good(2, "a"), good(3, "b"))
        self.insert(good(4), queue=f"{self.queue}-missing")
        self.sql("RESET ROLE")
        relay = self.relay(rights=["publish"], user="relay")
        self.leaves(relay, waiting=2, failed=1)
        self.assertEqual(payloads(self.take()), ["3"])
        self.logs(relay, "declare")

    def test_tls(self):
        folder = Path(server.host)
        make_certificate(folder)
        shutil.chown(folder / "key.pem", server.user or os.geteuid())
        with closing(self.relay(query="sslmode=require")) as relay:
            self.logs(relay, "TLS")
        for name, value in {"ssl_cert_file": folder / "cert.pem", "ssl_key_file": folder / "key.pem", "ssl": "on"}.items():
            self.sql(f"ALTER SYSTEM SET {name} = '{value}'")
        self.sql("SELECT pg_reload_conf()")
        until(lambda: self.sql("SHOW ssl").fetchone() == ("on",))
        uses_tls = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE datname = %s AND client_port > 0"
        for query in ("", "sslmode=prefer", "sslmode=require", f"sslmode=verify-full&sslrootcert={folder}/ca.pem"):
            with self.subTest(query), closing(self.relay(query=query)) as relay:
                self.insert(good(query))
                self.leaves(relay)
                self.assertEqual(self.sql(uses_tls, [self.name]).fetchone(), (True,))
        self.logs(self.relay(query="sslmode=verify-full"), "certificate")

    def test_a_missing_table_and_the_metrics(self):
        self.sql("DROP TABLE plimsoll_outbox")
        relay, label = self.relay(), f'{{queue="{self.queue}"}}'
        self.logs(relay, "plimsoll relay --schema")
        self.assertEqual(self.metrics(relay), {"database_up": 0})
        self.sql(schema * 2)
        self.insert(bad(1), good(2))
        self.insert(good(3), queue="missing", settings=None)
        self.sql("UPDATE plimsoll_outbox SET created_at = now() - interval '1 hour'")
        self.until(lambda: self.metrics(relay).get(f"failed_rows{label}") == 1, relay)
        seen = self.metrics(relay)
        self.assertEqual((seen["database_up"], seen['failed_rows{queue="missing"}']), (1, 0))
        for lag in (seen[f"lag_seconds{label}"], seen['lag_seconds{queue="missing"}']):
            self.assertTrue(3_600 <= lag < 3_700)
        self.sql("DELETE FROM plimsoll_outbox")
        self.until(lambda: self.metrics(relay) == {"database_up": 1}, relay)
        relay.process.send_signal(SIGTERM)
        self.assertEqual(relay.exit_code(), 0)


class Interrupted(RelayCase):
    def stop_before_delete(self):
        """Returns a relay whose batch is stored, and the connection whose row lock keeps it from deleting."""
        holder = self.connect()
        holder.execute("BEGIN; SELECT FROM plimsoll_outbox FOR KEY SHARE")
        relay = self.relay()
        waits = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query ~ '^DELETE'"
        self.until(lambda: self.sql(waits).rowcount, relay)
        return relay, holder

    def end_sessions(self):
        self.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND client_port > 0")

    def outlast_frozen_relay(self, help_along):
        self.insert(good(1), good(2))
        frozen, holder = self.stop_before_delete()
        frozen.pause()
        holder.close()
        help_along()
        other = self.relay()
        self.insert(good(3))
        self.until(lambda: not self.count() and not self.held(), other, seconds=60)
        other.close()
        frozen.resume()
        self.insert(good(4))
        self.leaves(frozen)
        self.assertEqual(payloads(self.take()), ["1", "2", "3", "4"])


class Crashes(Interrupted):
    def restart_broker_later(self, hours):
        brokers.install(with_clock(stack, f"+{hours}h"))
        brokers.restart(0, SIGKILL)

    def test_no_job_twice_after_a_crash_before_the_delete_and_a_long_outage(self):
        mail, sync = self.jobs()
        outbox(mail, self.database).enqueue("plain")
        outbox(mail.options(key="own"), self.database).enqueue("own key")
        outbox(sync, self.database).enqueue("unique")
        outbox(mail, self.database).enqueue("dead")
        outbox(mail, self.database).enqueue_all([{"number": "member"}], then=mail.call("last"))
        relay, holder = self.stop_before_delete()
        relay.close()
        self.end_sessions()
        holder.close()
        *done, dead = self.ask("POST", f"queue/{self.queue}/receive", max=32)["messages"]
        self.assertEqual((len(done), len(self.held())), (3, 5))
        self.ask("POST", f"queue/{self.queue}/ack", receipts=[message["receipt"] for message in done])
        self.ask("POST", f"queue/{self.queue}/reject", receipt=dead["receipt"])
        # This key is not held, so it shows that the window has passed.
        witness = (f"POST /api/v1/queue/{self.queue}/messages", b"witness", "Idempotency-Key: witness\r\n")
        self.assertEqual(self.node.send(*witness).status, 201)
        self.restart_broker_later(2)
        self.restart_broker_later(4)
        self.assertEqual(self.node.send(*witness).status, 201)
        self.assertEqual((self.count(), payloads(self.take())), (6, ["witness", "witness"]))
        self.leaves(relay := self.relay())
        self.assertEqual([json.loads(payload)["number"] for payload in payloads(self.take(2))], ["member", "last"])
        self.until(lambda: not self.held(), relay)

    def test_no_member_twice_after_its_group_has_ended(self):
        mail, _ = self.jobs()
        outbox(mail, self.database).enqueue_all([{"number": 1}, {"number": 2}], then=mail.call("last"))
        holder = self.connect()
        holder.execute("BEGIN; SELECT FROM plimsoll_outbox WHERE member_of IS NOT NULL FOR KEY SHARE")
        relay = self.relay()
        self.until(lambda: self.count() == 2, relay)
        self.assertEqual(len(self.take(3)), 3)
        relay.close()
        self.end_sessions()
        holder.close()
        self.assertEqual(self.count(), 2)
        self.leaves(self.relay())
        self.assertEqual(self.take(), [])

    def test_several_relays_keep_the_order(self):
        relays = [self.relay() for _ in range(3)]
        for relay in relays:
            self.logs(relay, "relaying")
        for number in range(0, 600, 2):
            self.insert(good(number), good(number + 1))
        self.leaves(relays[0])
        self.assertEqual(payloads(self.take()), list(map(str, range(600))))

    def test_a_frozen_relay_comes_back(self):
        self.outlast_frozen_relay(self.end_sessions)


class Slow(Interrupted):
    def test_a_frozen_relay_loses_its_lock(self):
        self.outlast_frozen_relay(lambda: None)

    def test_more_rows_behind_failed_ones_than_the_broker_holds_keys(self):
        self.declare(ordering_key=BY_ACCOUNT)
        for nth in range(1, 13):
            self.insert(bad(0, f"a{nth}"), *[good(0, f"a{nth}")] * 999, good("free", "free"))
            # A new relay begins with a whole batch.
            with closing(self.relay()) as relay:
                self.leaves(relay, waiting=999 * nth, failed=nth)
        self.assertEqual(len(self.take()), 12)

    def test_a_batch_reads_no_more_in_a_long_table(self):
        def reads_for_a_batch(queue):
            """Counts the entries of indexes, and the rows that were read without one. An ending session reports its own."""
            sql = """SELECT sum(idx_tup_read) + max(seq_tup_read) FROM pg_stat_user_indexes JOIN pg_stat_user_tables USING (relid)"""
            self.declare(queue, max_queue_depth=1_000)
            before = self.sql(sql).fetchone()[0]
            with closing(self.relay()) as relay:
                self.logs(relay, f'queue "{queue}"')
            until(lambda: not self.sql("SELECT FROM pg_stat_activity WHERE datname = current_database() AND client_port > 0").rowcount)
            self.assertEqual(self.ask("GET", f"queue/{queue}")["messages"]["ready"], 1_000)
            return self.sql(sql).fetchone()[0] - before

        fill = """INSERT INTO plimsoll_outbox (queue, message, error) SELECT %s, '{"payload": ""}', %s FROM generate_series(1, %s)"""
        with self.connect() as filler:
            for queue, error, count in (("a", "bad", 100_000), ("a", None, 1_000_000), ("b", None, 2_000), ("c", None, 2_000)):
                filler.execute(fill, [f"{self.queue}-{queue}", error, count])
        # Without statistics, and then with those of other queues.
        for queue in "abc":
            self.assertLess(reads_for_a_batch(f"{self.queue}-{queue}"), 90_000)
            self.sql("ANALYZE plimsoll_outbox")
