"""How many of the jobs that have filled a disk Celery finishes, on RabbitMQ and on Plimsoll. It prints the figures, and judges neither."""

import shutil
import tempfile
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import patch

import rabbitmq  # type: ignore[import-not-found]  # It is in amqp/tests.
from application import Application
from brokers import mount_disk, reserve_port
from case import QUEUES, Case, Standstill

MEBIBYTES = 256


class Comparison(Case):
    def measure(self, broker: str) -> None:
        [shop] = self.applications
        self.fill()
        self.start_workers([shop])
        accepted = set(shop.accepted())
        with suppress(Standstill):
            self.finish([shop])
        finished = accepted - {number for _, number in shop.missing()}
        begun = accepted & {number for step, number in shop.noted() if not step.startswith("accepted-")}
        print(shop.logs())
        self.say(f"{broker}: {len(finished)} of {len(accepted)} jobs have finished, and {len(begun - finished)} more have done a step")


class Plimsoll(Comparison):
    def test_celery(self) -> None:
        with self.running(1, MEBIBYTES):
            self.deploy(["celery"])
            self.measure("Plimsoll")


class RabbitMQ(Comparison):
    def free_port(self) -> int:
        return reserve_port(self.stack)

    def is_full(self) -> bool:
        return shutil.disk_usage(self.disk).free < self.limit

    def test_celery(self) -> None:
        self.disk: Path = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        mount_disk(self.stack, self.disk, MEBIBYTES)
        # Where Plimsoll's level hard begins.
        self.limit: int = shutil.disk_usage(self.disk).free // 5
        with patch("tempfile.tempdir", str(self.disk)):
            port = rabbitmq.start(self, f"disk_free_limit.absolute = {self.limit}")
        shop = Application("shop", "celery", QUEUES, lambda: {"AMQP_URL": f"amqp://guest:guest@127.0.0.1:{port}/"})
        self.applications.append(self.enterContext(closing(shop)))
        self.measure("RabbitMQ")
        self.say(f"disk_free_limit is {self.limit} bytes, and {shutil.disk_usage(self.disk).free} are free")
        assert rabbitmq.listens(port), "RabbitMQ has ended"
