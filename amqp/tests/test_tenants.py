"""One tenant neither reaches nor starves another."""

import base64
import contextlib
import threading

import pika
from case import Case, drain, letters_to, take
from pika import BasicProperties
from testkit import NDJSON, until


def envelope(key="", **properties):
    encoded = bytes([0, len(key)]) + key.encode() + b"".join(BasicProperties(**properties).encode())
    return {"plimsoll-amqp": base64.b64encode(encoded).decode()}


class Tenants(Case):
    def flags(self):
        return [*super().flags(), "--set", "http.body_budget=8MiB"]

    def setUp(self):
        super().setUp()
        self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        self.admin = self.channel("bank.jobs", "shop.dead", password=self.broker.token)
        self.shop, self.bank, self.guest = (
            self.broker.create_token(rights=["publish", "consume", "declare"], **more)["token"]
            for more in ({"prefix": "shop."}, {"prefix": "bank."}, {"name": "guest"})
        )

    def publish(self, queue, headers):
        admin, self.broker.token = self.broker.token, self.shop
        response = self.broker.send(f"POST /api/v1/queue/{queue}/messages", {"payload": "x", "headers": headers}, NDJSON)
        self.broker.token = admin
        return response

    def test_a_dead_letter_stays_within_the_prefixes_of_its_tokens(self):
        shop = self.channel(password=self.shop)
        shop.queue_declare("shop.bcc", arguments=letters_to("shop.dead", ttl=1))
        self.publish("shop.bcc", envelope(headers={"BCC": ["bank.jobs"]})).expect_success()
        take(shop, "shop.dead")

        for name in ("shop.in", "shop.out"):
            shop.exchange_declare(name, "fanout")
        for name in ("shop.amqp", "shop.http"):
            self.admin.queue_declare(name, arguments={"x-dead-letter-exchange": "", "x-message-ttl": 1})
        shop.queue_declare("shop.bound", arguments={"x-dead-letter-exchange": "shop.out", "x-message-ttl": 1, "x-plimsoll-prefix": ""})
        self.admin.queue_bind("bank.jobs", "shop.out")
        shop.queue_bind("shop.amqp", "shop.in")
        shop.basic_publish("shop.in", "bank.jobs", b"", BasicProperties(headers={"plimsoll-amqp-prefix": ""}))
        shop.basic_publish("", "shop.bound", b"")
        self.publish("shop.http", envelope("bank.jobs") | {"plimsoll-amqp-prefix": "bank"}).expect_success()
        self.admin.queue_declare("shop.bare", arguments={"x-dead-letter-exchange": "", "x-message-ttl": 1})
        self.publish("shop.bare", {"plimsoll-amqp-bcc": '["bank.jobs"]'}).expect_success()
        until(lambda: self.queue("shop.bare", "/explain")["dead_letters"])
        until(lambda: all("prefix" in str(self.queue(f"shop.{of}", "/explain")["dead_letters"]) for of in ("amqp", "http", "bound")))
        self.assertEqual(drain(self.admin, "bank.jobs"), [])

    def test_a_token_may_have_a_byte_order_mark(self):
        self.connect(password=f"\ufeff{self.shop}\r\n")
        self.broker.token = f"\ufeff{self.shop}"
        self.queue("shop.dead")

    def test_a_user_id_is_proved_or_refused(self):
        with self.refused(406, "user_id"):
            self.channel(password=self.shop).basic_publish("", "shop.dead", b"", BasicProperties(user_id="guest"))
        self.assertIn(b"user_id", self.publish("shop.dead", envelope(user_id="guest")).body)
        self.broker.token = self.shop
        schedule = {"cron": "* * * * *", "message": {"payload": "", "headers": envelope(user_id="guest")}}
        self.assertEqual(self.broker.send("PUT /api/v1/queue/shop.dead/schedules/s", schedule).status, 403)
        self.channel(password=self.guest).basic_publish("", "shop.dead", b"proved", BasicProperties(user_id="guest"))
        self.assertEqual(drain(self.admin, "shop.dead"), [b"proved"])

    def test_full_queues_in_memory_and_waiting_publishes_leave_room_for_another_tenant(self):
        def flood(channel, queue):
            with contextlib.suppress(pika.exceptions.AMQPError):
                channel.queue_declare(queue, exclusive=True)
                for _ in range(60):
                    channel.basic_publish("", queue, bytes(100_000))

        floods = [threading.Thread(target=flood, args=(self.connect(password=self.shop).channel(), f"shop.{nth}")) for nth in range(10)]
        for thread in floods:
            thread.start()
            self.addCleanup(thread.join)
        self.addCleanup(self.broker.program.close)
        until(lambda: b"\nplimsoll_amqp_blocked_connections 10\n" in self.broker.send("GET /metrics").body)
        bank = self.channel(password=self.bank)
        bank.queue_declare("bank.replies", exclusive=True)
        bank.basic_publish("", "bank.replies", bytes(200_000))
        self.assertEqual(len(drain(bank, "bank.replies")), 1)
