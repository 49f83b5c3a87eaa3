"""Three nodes: any of them takes any connection, and the loss of one is a pause for the clients of the others."""

import contextlib
import signal
import socket
import time

import pika
import test_losses
import test_messages
import test_operators
import test_routing
from case import LONG, Case, Cluster, drain, pump, take
from testkit import until


class AsOnOneBroker(Cluster):
    def test_with_each_connection_on_another_node(self):
        for test in (
            test_routing.Routing.test_refusals_have_their_code_and_a_sentence,
            test_routing.Routing.test_direct_replies_reach_their_channel,
            test_messages.Messages.test_prefetch_holds_and_can_be_raised,
            test_messages.Messages.test_a_cycle_of_dead_letters_retries_and_counts,
            test_messages.Messages.test_a_deleted_queue_cancels_its_consumers,
        ):
            with self.subTest(test.__name__):
                test(self)
            for queue in self.broker.ask("GET", "queue")["queues"]:
                self.broker.ask("DELETE", f"queue/{queue['name']}")


class Backups(Cluster, test_operators.Operators):
    test_definitions_have_what_is_durable = None
    test_flower_and_keda_read_their_queues = None
    test_a_refused_publish_whose_client_may_not_know_is_an_alert = None


class Nodes(Cluster):
    def channels(self):
        return [self.channel(port=port) for port in self.ports]

    def test_a_queue_in_memory_is_reached_from_all_nodes(self):
        home, second, third = self.channels()
        home.queue_declare("events", auto_delete=True)
        second.queue_bind("events", "amq.fanout")
        for channel, body in [(home, b"1"), (second, b"2"), (third, b"3")]:
            channel.basic_publish("amq.fanout", "", body, mandatory=True)
        self.assertEqual(third.queue_declare("events", auto_delete=True).method.message_count, 3)
        second.basic_nack(take(second, "events")[0].delivery_tag)
        method, _, body = second.basic_get("events", auto_ack=True)
        self.assertEqual((method.redelivered, body), (True, b"1"))
        self.assertEqual(third.queue_purge("events").method.message_count, 2)

        got = []
        tags = [of.basic_consume("events", lambda *all: got.append(all[3]), auto_ack=True) for of in (second, third)]
        self.assertEqual(home.queue_declare("events", passive=True).method.consumer_count, 2)
        with self.refused(403, "exclusive"):
            home.connection.channel().basic_consume("events", print, exclusive=True)
        second.basic_cancel(tags[0])
        home.basic_publish("", "events", b"4")
        pump(third, lambda: got == [b"4"])
        self.assertEqual(sorted(of["node"] for of in self.broker.ask("GET", "amqp/connections")["connections"]), [1, 2, 3])
        third.basic_cancel(tags[1])
        with self.assertRaises(pika.exceptions.UnroutableError):
            second.basic_publish("amq.fanout", "", b"5", mandatory=True)
        until(lambda: self.broker.ask("GET", "amqp/routing") == {"exchanges": {}, "queues": {}, "bindings": []})

    def test_a_consumer_on_any_node_keeps_a_queue(self):
        channels, consumers = self.channels(), []
        for nth, channel in enumerate(channels):
            for name, flags in [(f"expires{nth}", {"arguments": {"x-expires": 6_000}}), ("auto", {"auto_delete": True})]:
                channel.queue_declare(name, durable=True, **flags)
                channel.basic_consume(name, print)
            consumers.append(channel.connection)
        other = self.channel()
        other.queue_declare("unused", durable=True, arguments={"x-expires": 8_000})
        until(lambda: self.broker.send("GET /api/v1/queue/unused").status == 404)
        self.assertEqual(self.broker.send("GET /api/queues/%2F/auto").json()["consumers"], 3)
        for left, connection in zip((4, 3, 2), consumers, strict=True):
            until(lambda left=left: len(self.broker.ask("GET", "queue")["queues"]) == left)
            connection.close()
        until(lambda: not self.broker.ask("GET", "queue")["queues"])

    def test_a_takeover_is_a_pause_and_a_silent_nodes_queues_end(self):
        self.channel("work")
        lost = self.leader("work")
        owner, channel = self.channel(port=self.ports[lost]), self.channel(port=self.ports[lost - 1])
        for name, arguments in [("taken", {}), ("left", {}), ("stored", {"x-delivery-limit": 1})]:
            owner.queue_declare(name, exclusive=True, arguments=arguments)
            owner.queue_bind(name, "amq.fanout")
        channel.queue_declare("events", auto_delete=True)
        channel.basic_publish("", "events", b"held")
        take(owner, "events")
        got = []
        channel.basic_qos(prefetch_count=2)
        channel.basic_consume("work", lambda _, method, __, body: got.append((method.delivery_tag, method.redelivered, body)))
        for body in (b"1", b"2", b"3"):
            channel.basic_publish("", "work", body)
        pump(channel, lambda: len(got) == 2)

        self.kill(lost)
        channel.basic_ack(1)
        with contextlib.suppress(pika.exceptions.NackError):
            channel.basic_publish("amq.fanout", "", b"")
        channel.queue_declare("taken", exclusive=True)
        pump(channel, lambda: len(got) == 3)
        until(lambda: list(self.broker.ask("GET", "amqp/routing")["queues"]) == ["events", "taken", "work"], LONG)
        # That has taken longer than a lease.
        channel.basic_ack(3, multiple=True)
        until(lambda: self.queue("work")["messages"]["in_flight"] == 0)
        self.assertEqual((got, drain(channel, "work")), ([(1, False, b"1"), (2, False, b"2"), (3, False, b"3")], []))
        self.assertEqual((drain(channel, "events"), self.broker.ask("GET", "amqp/routing")["bindings"]), ([b"held"], []))

    def test_a_queue_that_misses_a_confirmed_message_ends_and_a_look_ends_none(self):
        owner, channel, _ = self.channels()
        cancelled, paused = [], self.nodes[0].program
        owner.add_on_cancel_callback(cancelled.append)
        for name in ("missed", "kept"):
            owner.queue_declare(name, exclusive=True)
            owner.basic_consume(name, print, consumer_tag=name)

        def is_confirmed():
            with contextlib.suppress(pika.exceptions.NackError):
                channel.basic_publish("", "missed", b"")
                return True

        paused.pause()
        until(is_confirmed, LONG)
        with self.refused(405):
            channel.queue_declare("kept", passive=True)
        paused.resume()
        pump(owner, lambda: cancelled)
        self.assertEqual([of.method.consumer_tag for of in cancelled], ["missed"])

    def test_a_channel_that_asks_the_cluster_twice_at_once_does_not_lock_its_node(self):
        other, channel = self.channel("a", port=self.ports[0]), self.connect(port=self.ports[0]).channel()
        other.queue_bind("a", "amq.fanout")
        self.addCleanup(self.kill, 0)
        for _ in range(500):
            channel.basic_publish("", "missing", b"")
            channel.basic_publish("amq.fanout", "", b"")
            time.sleep(0.001)
        until(lambda: self.queue("a")["messages"]["ready"] == 500)
        other.queue_declare("b")

    def test_a_job_in_memory_returns_when_the_publish_before_its_ack_is_given_up(self):
        channel, worker = self.channel(port=self.ports[0]), self.connect(port=self.ports[0]).channel()
        channel.queue_declare("jobs", auto_delete=True)
        channel.queue_declare("full", arguments=test_losses.FULL)
        for queue in ("jobs", "full"):
            self.fill(channel, queue, 1)
        tag = take(worker, "jobs")[0].delivery_tag
        worker.basic_publish("", "full", b"")
        worker.basic_ack(tag)
        pump(worker, self.is_blocked)
        worker.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)
        until(lambda: drain(channel, "jobs") == [b"0"], LONG)

    def test_a_node_without_a_majority_sends_its_clients_away_and_a_restart_ends_its_queues(self):
        channel = self.channel("kept", port=self.ports[0])
        channel.queue_declare("mine", exclusive=True)
        channel.exchange_declare("x", "fanout")
        for queue in ("kept", "mine"):
            channel.queue_bind(queue, "x")
        for node in self.nodes[1:]:
            node.program.pause()
        with self.refused(320, "majority"):
            channel.connection.sleep(LONG)
        self.restart()
        until(lambda: [of["destination"] for of in self.broker.ask("GET", "amqp/routing")["bindings"]] == [{"queue": "kept"}])
        self.channel().basic_publish("x", "", b"1")
        self.assertEqual(drain(self.channel(), "kept"), [b"1"])


class Founder(Case):
    def test_a_broker_that_founds_a_cluster_keeps_its_routing_and_its_listener(self):
        channel, secret = self.channel("a"), self.broker.directory / "secret"
        channel.queue_bind("a", "amq.fanout")
        secret.write_text("0123456789abcdef" * 2)
        with open(self.broker.directory / "plimsoll.toml", "a") as settings:
            print(f"[cluster]\nlisten = '127.0.0.1:{self.free_port()}'\nsecret_file = '{secret}'", file=settings)
        self.broker.program.process.send_signal(signal.SIGHUP)
        with self.refused(320):
            channel.connection.sleep(LONG)
        until(lambda: self.broker.ask("GET", "cluster")["node"] == 1)
        channel = self.channel()
        channel.basic_publish("amq.fanout", "", b"1")
        self.assertEqual(drain(channel, "a"), [b"1"])
