"""Streams on three nodes."""

from case import Cluster, pump
from test_streams import Tail, declare


class Streams(Cluster):
    def test_consumers_go_on_through_a_change_of_leader(self):
        declare(channel := self.channel())
        self.fill(channel, "log", 20)
        leader = self.leader("log")
        one, other = (port for nth, port in enumerate(self.ports) if nth != leader)
        waiting, behind = Tail(self.channel(port=one), "next"), Tail(self.channel(port=other), 5, acks=False)
        behind.up_to(14)
        self.kill(leader)
        behind.acks = True
        behind.channel.basic_ack(0, multiple=True)
        self.leader("log")
        self.fill(writer := self.channel(port=other), "log", 20)
        self.assertEqual((waiting.up_to(39), behind.up_to(39)), (list(range(20, 40)), list(range(5, 40))))
        self.broker.ask("POST", "queue/log/purge")
        self.fill(writer, "log", 1)
        self.assertEqual([Tail(self.channel(port=port), 0).up_to(40) for port in (one, other)], [[40], [40]])
        writer.queue_delete("log")
        for tail in (waiting, behind):
            pump(tail.channel, lambda tail=tail: tail.is_cancelled)
