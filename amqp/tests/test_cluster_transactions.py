"""A transaction through a node that does not lead its queue."""

from case import Cluster, drain
from test_transactions import begin, move


class Takeover(Cluster):
    def test_an_open_transaction_outlasts_the_leader(self):
        self.fill(self.channel("jobs"), "jobs", 2)
        leader = self.leader("jobs")
        worker = begin(self, port=self.ports[leader - 1])
        move(worker, "jobs", "jobs")
        self.kill(leader)
        self.leader("jobs")
        worker.tx_commit()
        worker.close()
        self.assertEqual(drain(self.channel(), "jobs"), [b"1", b"0"])
