"""Jobs that enqueue without end take all the room that they can get. Only then do the other applications' workers start."""

from application import FRAMEWORKS, Application
from case import Case


class Runaway(Case):
    def is_refused(self, application: Application) -> bool:
        explained = map(self.brokers.explain, application.queues)
        return any(wait["reason"] == "jobs_wait" for queue in explained for wait in queue["publish"] + queue["receive"] + queue["also"])

    def check(self, nodes: int, mebibytes: int, tenant: bool) -> None:
        with self.running(nodes, mebibytes):
            shop = self.deploy(FRAMEWORKS, tenant=tenant)
            # A tenant tries both protocols, and several queues.
            frameworks, queues = (["python", "celery"], 8) if tenant else (["python"], 1)
            runaway = self.deploy(frameworks, queues, "runaway", tenant, kinds=["endless"])
            self.fill()
            self.start_workers(runaway)
            self.wait("endless jobs wait", lambda: [application.name for application in runaway if not self.is_refused(application)])
            self.start_workers(shop)
            self.finish(shop)
            self.drain(shop)

    def test_job(self) -> None:
        self.check(nodes=1, mebibytes=128, tenant=False)

    def test_tenant(self) -> None:
        self.check(nodes=1, mebibytes=128, tenant=True)

    def test_job_on_three_nodes(self) -> None:
        self.check(nodes=3, mebibytes=272, tenant=False)

    def test_tenant_on_three_nodes(self) -> None:
        self.check(nodes=3, mebibytes=272, tenant=True)
