#!/usr/bin/env python3
"""Tests on_enqueue scripts with a program that was built with the feature `scripts`.

    .ci/checks/check-scripts.py PROGRAM [ARGUMENTS OF UNITTEST]
"""

import json
import os
import signal
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
from testkit import NDJSON, Broker, clear_environment, until

# Each of these must fail with an error that has the text in front of it.
FAILING = {
    "too much time": [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "string.find(('a'):rep(200), ('a*'):rep(20) .. 'b')",
        # Luau's own interrupt does not reach these three.
        "string.find(('a'):rep(1e6), ('a'):rep(5e5) .. 'b', 1, true)",
        "string.find(('a'):rep(2e5), '[' .. ('b'):rep(2e5) .. 'a]*')",
        "string.split(('a'):rep(1e6), ('a'):rep(5e5) .. 'baaaaa')",
        "error(setmetatable({}, { __tostring = function() while true do end end }))",
    ],
    "too much memory": ["x = ('a'):rep(5e6)", "x = table.create(1e6, 0)"],
    "nil": [f"{call}()" for call in "os.time io.open require print loadstring getfenv math.random debug.info".split()],
    "readonly": ["string.len = nil", "getmetatable('').__index = {}"],
    "must return": ["return", "return { attribute = {} }", "return { attributes = { 'a' } }"],
    "must be UTF-8 text": [f"return {{ attributes = {{ a = {value} }} }}" for value in ("{}", "false", "'\\255'")],
    "more than 16": ["t = {} for i = 1, 17 do t['a' .. i] = i end return { attributes = t }"],
    "more than 1024": ["return { attributes = { a = ('a'):rep(1024) } }"],
    "script:1: a b": ["error('a\\27b' .. ('é'):rep(1e4))"],
    "script": ["local function f() return 1 + f() end f()"],
}


def hook(body):
    return f"function on_enqueue(msg) {body} end"


class Scripts(unittest.TestCase):
    def setUp(self):
        self.broker = Broker()
        self.addCleanup(self.broker.close)
        self.ask = self.broker.ask
        self.ask("PUT", "queue/jobs")

    def use(self, body):
        self.ask("PATCH", "queue/jobs", on_enqueue=hook(body))

    def raw(self, method, path, body=""):
        return self.broker.send(f"{method} {path}", body.encode(), NDJSON).body.decode()

    def publish(self, *payloads, **fields):
        """Publishes one batch, and returns the attributes of each message, or None if it is unclassified."""
        lines = "\n".join(json.dumps({"payload": payload, **fields}) for payload in payloads)
        results = json.loads(self.raw("POST", "/api/v1/queue/jobs/messages", lines))["results"]
        stored = [self.ask("GET", f"queue/jobs/messages/{result['id']}") for result in results]
        return [None if message.get("unclassified") else message.get("attributes", {}) for message in stored]

    def attention(self):
        [items] = self.ask("GET", "attention").values()
        return [item["detail"] for item in items if item["reason"] == "script" and item["queue"] == "jobs"]

    def runners(self):
        lists = Path(f"/proc/{self.broker.program.process.pid}/task").glob("*/children")
        return [int(child) for children in lists for child in children.read_text().split()]

    def test_a_script_sees_its_message_and_keeps_nothing(self):
        self.use("""calls = (calls or 0) + 1
            return { attributes = { calls = calls, p = msg.payload, h = msg.headers.h, absent = msg.headers.x,
                all = `{msg.priority} {msg.fairness_key} {msg.content_type}`, big = #("a"):rep(1e6) > 0 } }""")
        payloads = [str(number) for number in range(70)]
        found = self.publish(*payloads, headers={"h": "é"}, priority=7, fairness_key="f", content_type="a/b")
        self.assertEqual(found, [{"calls": "1", "p": p, "h": "é", "all": "7 f a/b", "big": "true"} for p in payloads])
        self.assertIn("unknown field", self.raw("POST", "/api/v1/queue/jobs/messages", '{"payload":"","attributes":{}}'))

    def test_t16_a_failure_hits_only_its_message_and_is_reported(self):
        cases = [(says, body) for says, bodies in FAILING.items() for body in bodies]
        for says, body in cases:
            with self.subTest(body):
                self.use(f"if msg.payload == 'bad' then {body} end return {{}}")
                self.assertEqual(self.attention(), [])
                self.assertEqual(self.publish("good", "bad", "good"), [{}, None, {}])
                self.assertIn(says, self.attention()[0])
        self.assertIn(f"plimsoll_script_failures_total {len(cases)}\n", self.raw("GET", "/metrics"))

    def test_t16_a_failure_never_opens_a_throttle(self):
        self.use("assert(msg.payload ~= 'bad') return { attributes = { account = msg.payload:match('charge (.*)') } }")
        self.publish("bad", "bad", "charge a", "charge a", "mail", "mail")
        limits = [{"count": 1, "per_ms": 3_600_000}]
        throttle = {"name": "api", "key": [{"attribute": "account"}], "when_key_missing": "unthrottled", "limits": limits}
        received = [self.ask("POST", "queue/jobs/receive", throttles=[throttle], wait_ms=20_000) for _ in range(4)]
        self.assertEqual([one["messages"][0]["id"] for one in received], ["1", "3", "5", "6"])
        self.assertEqual(self.ask("POST", "queue/jobs/receive")["reason"], "throttled")
        self.assertEqual(self.ask("GET", "queue/jobs")["messages"]["unclassified"], 1)

    def test_a_script_that_cannot_load_is_refused(self):
        for source, says in [
            ("\nfunction (", "script:2: "),
            ("x = 1", "must define"),
            ("while true do end", "too much time"),
            ("\x06\x03", "script:1: "),
            ("x = " + "(" * 16_000, "on_enqueue: "),
            ("local a = 'aaaaaaaa' " + "local a = a .. a " * 60 + "x = a", "on_enqueue: "),
            (" " * 16_385, "at most 16384 bytes"),
        ]:
            with self.assertRaisesRegex(AssertionError, f"INVALID_REQUEST.*{says}"):
                self.ask("PUT", "queue/new", on_enqueue=source)

    def test_a_dead_letter_keeps_its_attributes_and_a_redrive_computes_new_ones(self):
        self.ask("PUT", "queue/dead")
        self.ask("PATCH", "queue/jobs", dead_letter_queue="dead")
        for version in (1, 2):
            self.use(f"return {{ attributes = {{ v = {version} }} }}")
            self.assertEqual(self.publish("a", idempotency_key="k"), [{"v": "1"}])
        self.ask("POST", "queue/jobs/reject", receipt=self.ask("POST", "queue/jobs/receive")["messages"][0]["receipt"])
        until(lambda: self.ask("GET", "queue/dead/messages")["messages"])
        self.assertEqual(self.ask("GET", "queue/dead/messages/1")["attributes"], {"v": "1"})
        self.ask("POST", "queue/dead/redrive", all=True)
        self.assertEqual(self.ask("GET", "queue/jobs/messages/2")["attributes"], {"v": "2"})

    def test_scripts_survive_the_death_of_a_runner_and_of_the_broker(self):
        self.assertEqual(self.runners(), [])
        self.use("return { attributes = { a = 'b' } }")
        [runner] = self.runners()
        self.assertEqual(sorted(os.listdir(f"/proc/{runner}/fd")), ["0", "1", "2"])
        os.kill(runner, signal.SIGKILL)
        self.assertEqual(self.publish(""), [{"a": "b"}])
        [runner] = self.runners()
        self.broker.program.close()
        until(lambda: not os.path.exists(f"/proc/{runner}/exe"))
        self.broker.start()
        self.assertEqual(self.publish(""), [{"a": "b"}])


if len(sys.argv) < 2:
    sys.exit(__doc__)
os.environ["PLIMSOLL"] = sys.argv.pop(1)
clear_environment()
unittest.main()
