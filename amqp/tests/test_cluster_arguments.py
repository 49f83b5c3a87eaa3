"""Lengths, priorities and the single active consumer, with each connection on another node."""

import test_arguments
from case import LONG, Cluster, pump
from test_arguments import SINGLE, consume, numbers
from testkit import until


class Arguments(Cluster, test_arguments.Arguments):
    def pair(self, queue, nodes):
        """The active consumer, which holds two of four messages, and one that waits."""
        first, second = (self.channel(port=self.ports[nth % 3], heartbeat=0) for nth in nodes)
        first.basic_qos(prefetch_count=2)
        held = consume(first, queue)
        self.fill(second, queue, 4)
        pump(first, lambda: held == numbers(2))
        return first, held, second, consume(second, queue)

    def test_the_active_consumer_stays_when_the_leader_is_lost(self):
        self.channel().queue_declare("jobs", arguments=SINGLE)
        leader = self.leader("jobs")
        first, held, _, _ = self.pair("jobs", [leader + 1, leader + 2])
        self.kill(leader)
        first.basic_ack(0, multiple=True)
        until(lambda: first.connection.sleep(0.1) or held == numbers(4), LONG)

    def test_a_consumer_on_a_silent_node_is_replaced_in_order_and_for_good(self):
        self.channel().queue_declare("stored", arguments=SINGLE)
        leader = self.leader("stored")
        self.channel(port=self.ports[leader - 1]).queue_declare("memory", auto_delete=True, arguments=SINGLE)
        pairs = {queue: self.pair(queue, [leader, leader + 1]) for queue in ("stored", "memory")}
        self.nodes[leader].program.pause()
        for _, _, second, got in pairs.values():
            until(lambda of=second, got=got: of.connection.sleep(0.1) or len(got) == 4, LONG)
        self.nodes[leader].program.resume()
        self.wait_until_whole()
        for queue, (first, _, second, got) in pairs.items():
            first.basic_qos(prefetch_count=0)
            self.fill(first, queue, 10)
            pump(second, lambda got=got: len(got) == 14)
            self.assertEqual(got, numbers(4) + numbers(10))
