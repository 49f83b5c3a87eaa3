"""What each method makes the broker publish, now or later: that needs the right `publish`, and its tenant pays for each stored copy."""

import re
from pathlib import Path

from case import LONG, Case, letters_to, take
from testkit import until

# The variants of `Method`, by the test that holds them.
METHODS = {
    "test_a_transaction_pays_when_it_is_committed": "Tx",
    "test_a_publisher_pays_for_each_copy": "Publish Bind DeclareExchange",
    "test_a_dead_letter_pays_for_its_further_copies": "Settle Recover Close CloseChannel DeleteQueue",
    "test_only_a_publisher_diverts_the_messages_of_a_queue": "DeclareQueue",
}
NOT_PUBLISHING = "StartOk TuneOk Open CloseOk OpenChannel Flow CloseChannelOk DeleteExchange Purge Qos Consume Cancel Get Confirm"


class Charges(Case):
    def setUp(self):
        super().setUp()
        self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        self.allow(4)
        self.publisher, self.manager = (
            self.broker.create_token(rights=["consume", "declare", right], tenant="acme", tier="free")["token"]
            for right in ("publish", "watch")
        )
        self.acme = self.channel(*"abc", password=self.publisher)
        self.acme.exchange_declare("all", "fanout")
        for queue in "abc":
            self.acme.queue_bind(queue, "all")

    def allow(self, count):
        self.broker.ask("PATCH", "rates", tiers={"free": {"messages_per_day": count}})

    def left(self):
        return self.broker.ask("GET", "tenants?q=acme")["tenants"][0]["limits"][0]["remaining"]

    def copies(self):
        return sum(self.queue(name)["messages"]["ready"] for name in "abc")

    def test_every_method_has_a_row(self):
        source = (Path(__file__).parents[1] / "src/wire/methods.rs").read_text()
        methods = re.findall(r"^    ([A-Z]\w+)", source.split(" enum Method {")[1].split("\n}")[0], re.MULTILINE)
        self.assertCountEqual(methods, " ".join([*METHODS.values(), NOT_PUBLISHING, "Ignored Unsupported"]).split())
        self.assertLessEqual(set(METHODS), set(dir(self)))

    def test_a_publisher_pays_for_each_copy(self):
        with self.refused(403, "publish"):
            self.channel(password=self.manager).basic_publish("all", "", b"")
        self.acme.basic_publish("all", "", b"")
        self.assertEqual((self.copies(), self.left()), (3, 1))

    def test_a_stream_costs_one_copy_however_many_read_it(self):
        self.acme.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
        for name in ("one", "two"):
            self.broker.ask("PUT", f"queue/{name}", subscription={"topic": "log"})
        with self.refused(403, "publish"):
            self.channel(password=self.manager).basic_publish("", "log", b"")
        self.acme.basic_publish("", "log", b"0")
        self.acme.basic_qos(prefetch_count=1)
        self.assertEqual(next(self.acme.consume("log", arguments={"x-stream-offset": 0}, inactivity_timeout=LONG))[2], b"0")
        self.assertEqual(([take(self.acme, name)[2] for name in ("one", "two")], self.left()), ([b"0", b"0"], 3))
        with self.refused(403, "consume"):
            self.channel(password=self.broker.create_token(rights=["publish"])["token"]).basic_consume("log", print)

    def test_a_transaction_pays_when_it_is_committed(self):
        manager, publisher = (self.connect(password=of).channel() for of in (self.manager, self.publisher))
        for channel in (manager, publisher):
            channel.tx_select()
        with self.refused(403, "publish"):
            manager.basic_publish("all", "", b"")
            manager.tx_commit()
        for end in (publisher.tx_rollback, publisher.tx_commit):
            publisher.basic_publish("all", "", b"")
            end()
        self.assertEqual((self.copies(), self.left()), (3, 1))

    def test_a_dead_letter_pays_for_its_further_copies(self):
        self.acme.queue_declare("dying", arguments={"x-dead-letter-exchange": "all", "x-plimsoll-payer": "other"})
        for keeps_tenant in (True, False):
            self.broker.ask("PATCH", "queue/dying", tenant_fairness=keeps_tenant)
            self.acme.basic_publish("", "dying", b"")
        for _ in range(2):
            self.acme.basic_reject(take(self.acme, "dying")[0].delivery_tag, requeue=False)
        until(lambda: "quota" in str(self.queue("dying", "/explain")["dead_letters"]))
        self.assertEqual((self.copies(), self.left()), (4, 0))
        self.allow(7)
        until(lambda: self.queue("dying")["messages"]["dead"] == 0)
        self.assertEqual((self.copies(), self.left()), (6, 1))

    def test_only_a_publisher_diverts_the_messages_of_a_queue(self):
        self.broker.ask("PUT", "queue/old")
        with self.refused(403, "publish"):
            self.channel(password=self.manager).queue_declare("old", arguments=letters_to("a"))
        self.acme.queue_declare("old", arguments=letters_to("a"))
        self.channel(password=self.manager).queue_declare("old", arguments=letters_to("a"))
