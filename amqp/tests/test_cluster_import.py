"""RabbitMQ's export and its health checks, on three nodes."""

import test_import
from case import LONG, Cluster
from testkit import until


class Import(Cluster, test_import.Import):
    def test_a_node_is_critical_while_another_is_down(self):
        line = "GET /api/health/checks/node-is-quorum-critical"
        until(lambda: self.broker.send(line).status == 200)
        self.kill(2)
        until(lambda: b"a majority depends" in self.broker.send(line).body, LONG)
        until(lambda: [of["running"] for of in self.broker.send("GET /api/nodes").json()] == [True, True, False], LONG)
