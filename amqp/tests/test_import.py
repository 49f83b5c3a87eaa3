"""RabbitMQ's export of its definitions, and what its tools ask of the management API."""

import json
import shlex
import urllib.request

from case import Case, drain, take
from testkit import until


def queue(name, vhost="shop", **arguments):
    return {"name": name, "vhost": vhost, "arguments": {f"x-{key.replace('_', '-')}": of for key, of in arguments.items()}}


def binding(source, to, vhost="shop"):
    return {"vhost": vhost, "source": source, "destination": to, "destination_type": "queue", "routing_key": to, "arguments": []}


def policy(name, pattern, definition, priority=0, to="queues"):
    return {"vhost": "shop", "name": name, "pattern": pattern, "definition": definition, "priority": priority, "apply-to": to}


def permission(user, pattern):
    return {"user": user, "vhost": "shop", "configure": "^$", "write": pattern, "read": ".*"}


SHOP = {
    "queues": [queue("jobs", max_length=9), queue("dead")],
    "exchanges": [{"vhost": "shop", "name": "in", "type": "direct"}, {"vhost": "shop", "name": "rest", "type": "fanout"}],
    "bindings": [binding("in", "jobs"), binding("rest", "dead")],
    "policies": [
        policy("short", "^(?!dead)", {"max-length": 2, "dead-letter-exchange": "rest", "ha-mode": "all"}),
        policy("rest", "^in$", {"alternate-exchange": "rest"}, to="exchanges"),
    ],
}


class Import(Case):
    def apply(self, export, *flags, code=0):
        file = self.broker.directory / "export.json"
        file.write_text(json.dumps(export))
        return self.command("definitions", "apply", str(file), *flags, code=code)

    def listed(self, export, action, field="name"):
        return [of[field] for of in map(json.loads, self.apply(export, "--json").splitlines()) if of["action"] == action]

    def test_a_policy_outlasts_a_restart_and_the_declarations_of_the_application(self):
        self.assertIn("8 changes would be made; all that is needed can move", self.apply(SHOP, "--dry-run"))
        self.assertIn("8 changes made", self.apply(SHOP))
        self.restart()
        channel = self.channel("dead", vhost="shop")
        channel.queue_declare("jobs", durable=True, arguments={"x-max-length": 9})
        channel.exchange_declare("in", durable=True)
        for nth, key in enumerate(["other", "jobs", "jobs", "jobs"]):
            channel.basic_publish("in", key, str(nth).encode())
        self.assertEqual([take(channel, "dead")[2] for _ in range(2)] + drain(channel, "jobs"), [b"0", b"1", b"2", b"3"])
        with self.refused(406, "x-max-length"):
            channel.queue_declare("jobs", durable=True, arguments={"x-max-length": 2})
        self.command("queue", "declare", "shop/jobs", "--change", "delay_header=eta")
        self.assertIn("nothing differs", self.apply(SHOP))
        longer = policy("short", "jobs", {"max-length": 3, "dead-letter-exchange": "rest"})
        self.assertEqual(self.listed(SHOP | {"policies": [longer]}, "change", "differs"), [{"max_ready": {"from": 2, "to": 3}}])
        self.assertIn("it exists with another x-dead-letter-exchange", self.apply(SHOP | {"policies": []}))

    def test_one_policy_holds_and_the_lowest_limit(self):
        queues = [queue("a"), queue("b", queue_type="classic"), queue("c", message_ttl=1000), queue("d"), queue("e", "other")]
        capped = policy("cap", "d", [["message-ttl", 2000]])
        export = {
            "vhosts": [{"name": "shop", "metadata": {"default_queue_type": "quorum"}}],
            "queues": queues,
            "policies": [policy("low", "", {"message-ttl": 3000}), policy("high", "", {"message-ttl": 4000, "delivery-limit": 1}, 1)],
            "parameters": [{"vhost": "shop", "component": "operator_policy", "name": "cap", "value": capped}],
        }
        self.apply(export)
        found = [self.queue(f"{of['vhost']}/{of['name']}")["settings"]["message_ttl_ms"] for of in queues]
        self.assertEqual(found, [4000, 3000, 1000, 2000, 0])

    def test_what_cannot_move_is_listed_and_the_rest_is_taken(self):
        events = queue("events") | {"durable": False, "auto_delete": True}
        export = {
            "queues": [queue("a"), queue("shop/a", "/"), queue("log", queue_type="other"), queue("\x1b[2J"), events],
            "exchanges": [{"vhost": "shop", "name": "hash", "type": "x-consistent-hash"}],
            "bindings": [binding("hash", "a"), binding("amq.topic", "events"), binding("amq.topic", "shop/a", "/")],
            "policies": [policy("broken", "(", {}), policy("unused", "none", {"expires": 1})],
            "parameters": [{"vhost": "shop", "component": "shovel", "name": "out", "value": {"src-uri": "amqp://u:secret@"}}],
        }
        self.assertIn("9 parts of the file cannot move", self.apply(export, "--dry-run", code=1))
        self.assertEqual(self.listed(export, "declare"), ["shop/a", 'flags of queue "shop/a"'])
        self.assertNotRegex(self.apply(export), "secret|\x1b")
        self.assertIn("nothing was changed", self.apply(export, "--prune", code=2))
        self.assertIn("nothing was changed", self.apply({"bindings": [{"source": "a"}]}, code=2))
        self.assertIn('declare queue "one/a"', self.apply({"queues": [{"name": "a"}]}, "--vhost", "one"))


class Again(Case):
    def settings_after(self, definition, **arguments):
        Import.apply(self, {"queues": [queue("q", **arguments)], "policies": [policy("p", "", definition)]})
        return self.queue("shop/q")["settings"]

    def test_a_policy_that_states_a_default_decides(self):
        for definition in ({}, {"max-length": 1, "delivery-limit": 2}, {"overflow": "reject-publish", "delivery-limit": -1}):
            found = self.settings_after(definition, queue_type="quorum")
        self.assertEqual((found["overflow"], found["max_attempts"]), ("reject", 0))

    def test_a_quorum_queue_keeps_the_default_limit_of_its_version(self):
        self.broker.ask("PUT", "queue/shop%2Fown", max_attempts=3)
        queues = [queue("q", queue_type="quorum"), queue("none", queue_type="quorum", delivery_limit=-1)]
        queues += [queue("classic"), queue("own", queue_type="quorum")]
        for version, expected in [("3.13.7", [0, 0, 0, 3]), ("4.2.5", [21, 0, 0, 3])]:
            Import.apply(self, export := {"rabbit_version": version, "queues": queues})
            self.assertEqual([self.queue(f"shop/{one['name']}")["settings"]["max_attempts"] for one in queues], expected)
            self.assertIn("nothing differs", Import.apply(self, export))

    def test_a_stream_gets_the_retention_of_its_policy(self):
        def retention(definition):
            return list(self.settings_after(definition, queue_type="stream", max_age="1m")["topic"].values())

        self.assertCountEqual(retention({"max-age": "1h", "stream-max-segment-size-bytes": 9}), [3_600_000, 0, "keep"])
        self.channel(vhost="shop").queue_declare("q", durable=True, arguments={"x-queue-type": "stream", "x-max-age": "1m"})
        self.broker.ask("PATCH", "queue/shop%2Fq", topic={"when_disk_low": "shrink"})
        self.assertCountEqual(retention({"max-length-bytes": 500}), [60_000, 500, "shrink"])
        # RabbitMQ passes over a policy with a key that streams lack.
        self.assertCountEqual(retention({"max-age": "1h", "message-ttl": 5}), [60_000, 500, "shrink"])
        self.broker.ask("PUT", "queue/shop%2Fplain")
        self.assertIn("a stream only in the file", Import.apply(self, {"queues": [queue("plain", queue_type="stream")]}, code=2))

    def test_what_no_argument_decides_stays(self):
        own = {"max_attempts": 3, "max_queue_depth": 50, "max_dead": 7, "max_messages": 9}
        self.broker.ask("PUT", "queue/shop%2Fq", **own)
        for _ in range(2):
            found = self.settings_after({"dead-letter-exchange": "", "max-length": 9})
            self.assertEqual(found, found | own | {"max_ready": 9, "dead_letter_expired": True})

    def test_the_length_of_an_earlier_release_moves(self):
        self.settings_after({}, max_length=3)
        self.broker.ask("PATCH", "queue/shop%2Fq", max_ready=None, max_messages=3)
        found = self.settings_after({}, max_length=3)
        self.assertEqual((found["max_messages"], found["max_ready"]), (0, 3))


class Tools(Case):
    def test_the_commands_for_users_give_tokens_that_work(self):
        users = [{"name": "-it's $me", "tags": []}, {"name": "root", "tags": "management, administrator"}]
        told = Import.apply(self, SHOP | {"users": users, "permissions": [permission("-it's $me", ".*"), permission("root", ".*")]})
        first, second = (shlex.split(line)[1:] for line in told.splitlines() if "token create" in line)
        admin = json.loads(self.command(*first, "--json"))["token"]
        token = json.loads(self.command(*second, "--json", "--token", admin))["token"]
        channel = self.channel("jobs", vhost="shop", password=token)
        channel.basic_publish("in", "jobs", b"0")
        with self.refused(403):
            channel.queue_delete("jobs")

    def test_no_command_gives_a_token_that_allows_more_than_its_user_had(self):
        vhosts, users = [{"name": "/"}, {"name": "shop"}], [{"name": "app", "tags": []}]
        for held, why in [
            (permission("app", "^in$"), 'a token has no patterns such as "^in$"'),
            (permission("app", ".*") | {"vhost": "/"}, 'would also cover vhost "shop"'),
        ]:
            told = Import.apply(self, SHOP | {"vhosts": vhosts, "users": users, "permissions": [held]})
            self.assertIn(why, told)
            self.assertNotIn("token create", told)

    def test_the_version_and_vhosts_as_far_as_the_token_covers_them(self):
        for vhost in ("shop", "other"):
            self.channel("a", vhost=vhost)
        self.broker.token = self.broker.create_token(rights=["admin"])["token"]
        self.assertEqual([self.broker.send(f"DELETE /api/vhosts/{of}").status for of in ("shop", "empty")], [400, 204])
        self.broker.token = self.broker.create_token(rights=["publish"], prefix="shop/")["token"]
        # It waits for the challenge.
        login = urllib.request.HTTPBasicAuthHandler()
        login.add_password("plimsoll", self.broker.url, "app", self.broker.token)
        with urllib.request.build_opener(login).open(f"{self.broker.url}/api/overview") as response:
            overview = json.load(response)
        self.assertEqual((overview["product_name"], overview["object_totals"]), ("Plimsoll", {"queues": 1}))
        self.assertEqual(overview["rabbitmq_version"], self.connect(password=self.broker.token)._impl.server_properties["version"])
        self.assertEqual([of["name"] for of in self.broker.send("GET /api/vhosts").json()], ["/", "shop"])
        expected = {"PUT /api/vhosts/shop": 204, "GET /api/vhosts/shop": 200, "PUT /api/vhosts//": 204, "PUT /api/vhosts/other": 403}
        expected |= {"GET /api/nodes": 403, "GET /api/feature-flags": 200, "GET /api/whoami": 200, "PUT /api/queues/shop/b": 404}
        self.assertEqual({line: self.broker.send(line).status for line in expected}, expected)

    def test_health_checks_fail_when_they_should(self):
        def status(check):
            return self.broker.send(f"GET /api/health/checks/{check}").status

        expected = {"alarms": 200, "node-is-quorum-critical": 200, "certificate-expiration/1/months": 200, "other": 404}
        expected |= {f"port-listener/{self.port}": 200, "port-listener/1": 503}
        expected |= {"protocol-listener/amqp": 200, "protocol-listener/mqtt": 503}
        self.assertEqual({check: status(check) for check in expected}, expected)
        self.use_small_disk()
        with open(self.broker.directory / "data" / "filler", "wb", buffering=0) as filler:
            filler.write(bytes(64 << 20))
        until(lambda: status("alarms") == status("local-alarms") == 503)
        self.assertEqual([(of["disk_free_alarm"], of["mem_alarm"]) for of in self.broker.send("GET /api/nodes").json()], [(True, False)])
        self.assertEqual(self.broker.send("GET /api/aliveness-test/%2F").json(), {"status": "ok"})
