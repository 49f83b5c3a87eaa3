"""A deploy and an outage of the broker. The queues allow one attempt, so any failure leaves a dead job."""

import time
from signal import SIGKILL

from application import Application
from case import Case

OUTAGE_SECONDS = 300


class OneAttempt(Case):
    def deploy_kind(self, kind: str) -> list[Application]:
        shop = self.deploy(["python", "node"], queues=2, kinds=[kind])
        for application in shop:
            self.brokers.nodes[0].ask("PUT", f"queue/{application.queues[0]}", max_attempts=1)
        return shop

    def wait_for_step(self, shop: list[Application], step: str, count: int) -> None:
        def pending() -> list[str]:
            counts = {application.name: sum(name == step for name, _ in application.noted()) for application in shop}
            return [f"{name} has {noted}" for name, noted in counts.items() if noted < count]

        self.wait(f"{count} jobs have noted {step}", pending)


class Deploy(OneAttempt):
    def test_old_and_new_workers(self) -> None:
        def says_why(application: Application) -> bool:
            return any("has no job" in wait["detail"] for wait in self.brokers.explain(application.queues[0])["receive"])

        with self.running(nodes=1):
            shop, ask = self.deploy_kind("refund"), self.brokers.nodes[0].ask
            schedules = [f"queues/{application.queues[0]}/schedules" for application in shop]
            for path in schedules:
                ask("PUT", f"{path}/old", cron="0 3 29 2 *", message={"payload": ""})
            self.start_workers(shop)
            self.start_publishers(pause=0, VERSION="new", COUNT="20")
            self.wait_for_step(shop, "accepted-refund", 20)
            self.wait("explain names the job", lambda: [application.name for application in shop if not says_why(application)])
            for application in shop:
                application.start("new worker", VERSION="new")
            self.finish(shop)
            for path in schedules:
                self.assertEqual([schedule["name"] for schedule in ask("GET", path)["schedules"]], ["new"])
                ask("POST", f"{path}/new/run")
            self.wait_for_step(shop, "refunded", 21)
            self.drain(shop)


class Outage(OneAttempt):
    def test_five_minutes(self) -> None:
        with self.running(nodes=1):
            shop = self.deploy_kind("slow")
            self.start_workers(shop)
            for application in shop:
                application.start("second worker")
            self.start_publishers(pause=0, COUNT="3")
            self.wait_for_step(shop, "begun", 3)
            self.brokers.stop(0, SIGKILL)
            # Job 0 then waits with its ack, and job 1 with its next step.
            for application in shop:
                application.end_slow_job(0)
                application.end_slow_job(1)
            time.sleep(OUTAGE_SECONDS)
            self.brokers.nodes[0].start()
            self.wait_for_step(shop, "ended", 2)
            # Job 2 needs its lease beyond the time that a start allows.
            time.sleep(35)
            for application in shop:
                application.end_slow_job(2)
            self.drain(shop)
            for application in shop:
                self.assertEqual({step: times for step, times in application.times().items() if len(times) > 1}, {})
