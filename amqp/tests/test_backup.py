"""Backups of queues with lengths and priorities."""

import json
import re
import threading
from collections import Counter

import pika
from case import Case, drain, take
from testkit import until


class Backup(Case):
    def save_and_restore(self):
        """Goes on with a new broker. Gives the file, and what the restore says."""
        file = self.broker.directory / "backup"
        self.command("backup", "save", str(file))
        self.setUp()
        return file.read_bytes(), json.loads(self.command("backup", "restore", str(file), "--json"))

    def test_a_restored_queue_keeps_its_excess_until_it_is_resumed(self):
        channel = self.channel()
        channel.queue_declare("q", durable=True, arguments={"x-max-length": 2})
        self.fill(channel, "q", 1)
        take(channel, "q")
        self.fill(channel, "q", 2)
        _, told = self.save_and_restore()
        self.restart()
        channel = self.channel()
        self.assertEqual(self.queue("q")["messages"]["ready"], 3)
        channel.basic_publish("", "q", b"new")
        self.assertEqual(self.queue("q")["messages"]["ready"], 3)
        self.assertEqual(told["excess"], {"q": {"max_ready": 1}})
        self.command("queue", "resume", "q")
        until(lambda: self.queue("q")["messages"]["ready"] == 2)
        self.assertEqual(drain(channel, "q"), [b"1", b"new"])

    def test_a_dead_letter_that_is_moving_is_saved_once(self):
        channel = self.channel("target")
        letters = {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "target"}
        channel.queue_declare("source", durable=True, arguments=letters)
        confirmed, stop = [], threading.Event()

        def publish():
            while not stop.is_set():
                body = b"<letter %d>" % len(confirmed)
                channel.basic_publish("", "source", body)
                confirmed.append(body)

        publisher = threading.Thread(target=publish)
        publisher.start()
        self.addCleanup(publisher.join)
        self.addCleanup(stop.set)
        until(lambda: confirmed)
        for nth in range(10):
            file, before = self.broker.directory / f"backup-{nth}", set(confirmed[:])
            self.command("backup", "save", str(file))
            saved = Counter(re.findall(rb"<letter \d+>", file.read_bytes()))
            self.assertEqual([body for body, copies in saved.items() if copies > 1], [])
            self.assertEqual(before - saved.keys(), set())

    def test_priority_10_is_kept(self):
        channel = self.channel()
        channel.queue_declare("q", durable=True, arguments={"x-max-priority": 10})
        for nth, priority in enumerate([10, 9, 10]):
            channel.basic_publish("", "q", str(nth).encode(), pika.BasicProperties(priority=priority))
        file, told = self.save_and_restore()
        self.assertEqual((file.count(b'{"message":'), told["messages"]), (3, 3))
        self.assertIn(b'"counts":{"q":{"messages":3,"results":0,"top":2}}', file)
        self.command("queue", "resume", "q")
        self.assertEqual(drain(self.channel(), "q"), [b"0", b"2", b"1"])
