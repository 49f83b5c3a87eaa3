"""Services read the orders from a topic with default settings. One is forgotten for eight days, and a small disk fills."""

import os
import shutil
from contextlib import closing
from signal import SIGTERM

from application import Application, worker_command
from brokers import with_clock
from case import Case
from jobs import random_payload
from plimsoll_client import Client, PlimsollError
from testkit import until

SERVICES = {"billing": "python", "mail": "node", "audit": "node", "search": "python"}
OTHER_JOBS = 50


class Forgotten(Case):
    def join(self, service: str, **variables: str) -> None:
        *command, _processes = worker_command(SERVICES[service], "", "", "app_services")
        self.shop.start(service, *command, "--concurrency=4", SERVICE=service, **variables)

    def take_orders(self, count: int, *replies: str) -> PlimsollError | None:
        """Returns the refusal that has ended it early."""
        for _ in range(count):
            order = {"number": self.taken, "text": random_payload(), "replies": replies}
            while True:
                try:
                    self.orders.enqueue("order", order, key=f"order-{self.taken}")
                    break
                except PlimsollError as error:
                    # A busy machine may be too slow for the short timeout.
                    if not error.outcome_unknown:
                        return error
            self.taken += 1
        return None

    def read_by(self, service: str) -> set[int]:
        return {number for step, number in self.shop.noted() if step == service}

    def catch_up(self, *services: str, first: int = 0) -> None:
        """An empty subscription has no dead message either."""

        def pending() -> list[str]:
            backlogs, counts = self.brokers.backlogs(), {name: len(self.read_by(name)) for name in services}
            return [f"{name} has read {count}" for name, count in counts.items() if count < self.taken - first or backlogs.get(name, 1)]

        self.wait(f"{', '.join(services)}: all is read", pending)
        for service in services:
            self.assertEqual(self.read_by(service), set(range(first, self.taken)), service)

    def assert_refused(self, refusal: PlimsollError | None, cause: str) -> None:
        assert refusal, "the topic has taken all orders"
        self.say(f"after {self.taken} orders: {refusal}")
        self.assertEqual((refusal.status, refusal.code, refusal.details.get("setting")), (429, "QUEUE_FULL", cause))
        self.assertIn(cause, refusal.message)
        pressure = self.brokers.command("pressure", "--check", str(self.brokers.nodes[0].directory / "data"))
        self.assertEqual(pressure.returncode, 0, f"the disk is at level hard:\n{pressure.stdout}")

    def run_other_queues(self) -> None:
        [other] = self.deploy(["python"], name="other")
        other.start("web", PAUSE="0", COUNT=str(OTHER_JOBS))
        other.programs["web"].release()
        self.wait("other queues have taken jobs", lambda: [f"{left} left"] if (left := OTHER_JOBS - len(other.accepted())) else [])
        self.start_workers([other])
        self.finish([other])

    def test_a_forgotten_service_and_a_new_one(self) -> None:
        shutil.copy("app_services.mjs", os.environ["NODE_PROJECT"])
        with self.running(nodes=1, mebibytes=128, program=with_clock(self.stack, "-8d")):
            login = self.brokers.login(None)
            self.shop = self.stack.enter_context(closing(Application("shop", "python", 0, lambda: login)))
            self.applications.append(self.shop)
            client = self.stack.enter_context(Client(login["PLIMSOLL_URL"], token=login["PLIMSOLL_TOKEN"], timeout_ms=1_000))
            self.orders, self.taken = client.topic("orders"), 0
            for service in ("billing", "mail", "audit"):
                self.join(service)
            self.assertIsNone(self.take_orders(10))
            self.catch_up("billing", "mail", "audit")
            self.shop.stop("audit")
            self.assertIsNone(self.take_orders(10))
            self.catch_up("billing", "mail")

            self.brokers.install(os.environ["PLIMSOLL"])
            self.brokers.restart(0, SIGTERM)
            self.say("eight days have passed")
            first_of_today = self.taken
            # These two will publish to the topic while that refuses others.
            self.assertIsNone(self.take_orders(1, "audit", "search"))
            self.assert_refused(self.take_orders(2_000), "subscription")
            self.catch_up("billing", "mail")
            self.run_other_queues()
            self.assert_refused(self.take_orders(2_000), "subscription")

            self.join("search", JOINS_LATER="1")
            self.catch_up("search", first=first_of_today)
            self.join("audit")
            self.catch_up("audit")
            replies = {(f"{service}-hears-{sender}", 0) for service in SERVICES for sender in ("audit", "search")}
            self.wait("all have the replies", lambda: [step for step, _ in replies - self.shop.noted()])
            until(lambda: int(self.orders.status()["topic"]["first_id"]) > first_of_today)
            self.assert_refused(self.take_orders(2_000), "retention")

            self.brokers.nodes[0].ask("POST", "queue/orders/purge")
            self.wait("the topic takes orders again", lambda: [error.code] if (error := self.take_orders(1)) else [])
            self.catch_up("billing", "mail", "audit")
            self.catch_up("search", first=first_of_today)
