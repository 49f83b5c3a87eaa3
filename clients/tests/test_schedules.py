"""Schedules."""

from case import LANGUAGE, Case, also_on_fake
from testkit import until


class Schedules(Case):
    @also_on_fake
    def test_a_schedule_is_set_shown_paused_run_and_deleted(self):
        name, times = "a/ü ?%", {"cron": "0 3 29 2 *", "time_zone": "Asia/Tokyo", "missed": "all", "skip_if_unfinished": True}
        _, shown, paused, ran, listed, resumed, deleted, again, missing, wrong, unknown = self.calls(
            ["set_schedule", name, "one\ntwo", {**times, "headers": {"a_b": "c"}, "priority": 7}],
            ["schedule", name, 2, {}],
            ["pause_schedule", name, {}],
            ["run_schedule", name, {}],
            ["schedules", {}],
            ["resume_schedule", name, {}],
            ["delete_schedule", name, {}],
            ["delete_schedule", name, {}],
            ["run_schedule", name, {}],
            ["set_schedule", name, "", {"cron": "often"}],
            ["set_schedule", name, "", {"every_ms": 1000, "delay_ms": 5}],
        )
        shown = {field.replace("_", "").lower(): value for field, value in shown["value"].items()}
        self.assertHas(shown, name=name, timezone="Asia/Tokyo", missed="all", skipifunfinished=True)
        self.assertEqual([at % 86_400_000 for at in shown["nextms"]], [18 * 3_600_000] * 2)
        self.assertEqual([paused["value"]["paused"], resumed["value"]["paused"]], [True, False])
        self.assertEqual([deleted["value"], again["value"]], [True, False])
        self.assertEqual([one["last"]["id"] for one in listed["value"]], [ran["value"]])
        self.assertEqual([missing["code"], wrong["code"], "mistake" in unknown], ["SCHEDULE_NOT_FOUND", "INVALID_REQUEST", True])
        [message] = self.ask("GET", "/messages")["messages"]
        self.assertHas(message, payload="one\ntwo", priority=7, headers={"a_b": "c", "plimsoll-schedule": name})

    @also_on_fake
    def test_one_call_makes_the_schedules_those_of_the_program(self):
        self.queue += " new"
        job = {"job": "add", "cron": "0 3 29 2 *"}
        changed = {**job, "data" if LANGUAGE == "node" else "arguments": {"x": 2}}
        empty, first, _, wrong, second, listed, ran = self.calls(
            ["sync_schedules", {}, {}],
            ["sync_schedules", {"kept": job, "changed": job, "old": job}, {}],
            ["pause_schedule", "kept", {}],
            ["sync_schedules", {"early": job, "nameless": {"cron": "@daily"}}, {}],
            ["sync_schedules", {"kept": job, "changed": changed, "new": job}, {}],
            ["schedules", {}],
            ["run_schedule", "changed", {}],
            settings={},
        )
        self.assertEqual([empty["value"], first["value"], "mistake" in wrong, second["value"]], [[], [], True, ["old"]])
        self.assertEqual({one["name"]: one["paused"] for one in listed["value"]}, {"changed": False, "kept": True, "new": False})
        self.assertHas(self.ask("GET", "/messages")["messages"][0], id=ran["value"], payload='{"x":2}')

    @also_on_fake
    def test_a_wrong_schedule_among_many_is_named(self):
        job = {"job": "add", "cron": "@daily"}
        wrong = [{"cron": "@daily"}, {**job, "cronn": "@daily"}, None, {**job, "cron": "often"}, {**job, "priority": 99}]
        *named, listed = self.calls(
            *(["sync_schedules", {"good": job, "culprit": one}, {}] for one in wrong), ["sync_schedules", [], {}], settings={}
        )
        for error in named:
            self.assertEqual(error.get("mistake", error.get("message")).count("culprit"), 1, error)
        self.assertIn("their names as keys", listed["mistake"])

    def test_a_scheduled_job_creates_its_queue_and_runs(self):
        self.ask("DELETE")
        self.calls(["schedule_job", "sum", "add", {"x": 2, "y": 3}, {"every_ms": 1000}], settings={})
        self.start("jobs")
        until(lambda: self.ask("GET")["totals"]["acked"] > 0)
        id = self.ask("GET", "/schedules/sum")["last"]["id"]
        self.assertHas(self.ask("GET", f"/messages/{id}/result?wait_ms=25000"), result=5)
