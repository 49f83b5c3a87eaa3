"""A backlog fills the disk while the workers are down. Then they start, and the web publishers take whatever room they free."""

import os
from signal import SIGKILL, SIGTERM
from unittest.mock import patch

from application import FRAMEWORKS
from case import Case
from jobs import PAYLOAD_LENGTH


class Short(Case):
    def test_all_frameworks(self) -> None:
        self.enterContext(patch.dict(os.environ, OWN_DEFAULTS="1"))
        with self.running(nodes=1, mebibytes=128):
            self.brokers.take_space(56)
            shop = self.deploy(FRAMEWORKS)
            self.fill()
            self.wait("Dramatiq's jobs are compressed", lambda: [] if self.brokers.saved_bytes() > PAYLOAD_LENGTH else ["they are plain"])
            self.say(f"that saves {self.brokers.saved_bytes() >> 10} KiB")
            self.start_workers(shop)
            self.finish(shop)


class Restarts(Case):
    """Each framework also runs alone, where no other frees room for it."""

    def check(self, *frameworks: str, nodes: int = 1, mebibytes: int = 128, taken: int = 0) -> None:
        with self.running(nodes, mebibytes):
            if taken:
                self.brokers.take_space(taken)
            shop = self.deploy(frameworks)
            self.fill()
            self.start_workers(shop)
            # The clients begin with the first node, and go on to the second.
            for nth, how in enumerate((SIGTERM, SIGKILL)):
                self.finish(shop, share=0.1)
                self.brokers.restart(nth % nodes, how)
                self.say(f"the broker is back after {how.name}")
            self.finish(shop, share=0.1)
            self.stop_workers(shop)
            # A restart may lose results that are only in memory: docs/guides/results.md. Dramatiq's are stored messages.
            for framework, application in zip(frameworks, shop, strict=True):
                if framework != "dramatiq":
                    application.forgo_results()
            self.wait_until_full()
            self.start_workers(shop)
            self.finish(shop)
            self.drain(shop)

    def test_python(self) -> None:
        self.check("python")

    def test_node(self) -> None:
        self.check("node")

    def test_celery(self) -> None:
        self.check("celery")

    def test_dramatiq(self) -> None:
        self.check("dramatiq")

    def test_all_on_three_nodes(self) -> None:
        self.check(*FRAMEWORKS, nodes=3, mebibytes=272, taken=120)
