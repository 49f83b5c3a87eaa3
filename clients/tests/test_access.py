"""Tokens and TLS."""

from pathlib import Path

from case import Case
from testkit import Broker, until


class Access(Case):
    secure = True

    def use_token(self, *rights):
        created = self.broker.create_token(rights=rights, prefix="a/")
        self.environment["PLIMSOLL_TOKEN"] = created["token"] + "\n"
        return created

    def test_one_right_is_enough_for_each_side(self):
        self.use_token("publish")
        self.assertHas(self.publish(), id="1")
        self.assertHas(self.start("work").event(), status=403)
        self.use_token("consume")
        self.assertHas(self.publish(), status=403, outcome_unknown=False)
        worker = self.start("work", concurrency=2)
        self.until_queue("totals.acked", 1)
        self.until_queue("waiting", 1)
        worker.process.terminate()
        self.assertEqual(worker.exit_code(), 0)

    def test_arguments_come_before_the_environment(self):
        self.environment = dict.fromkeys(self.environment, "wrong")
        client = {"url": self.broker.url, "token": self.broker.token, "ca_file": self.broker.ca_file}
        self.assertHas(self.publish(client=client), id="1")

    def test_a_missing_token_is_refused(self):
        self.assertHas(self.publish(client={"token": ""}), status=401, outcome_unknown=False)

    def test_a_wrong_token_is_not_tried_again_when_logins_are_limited(self):
        limited = self.closing(Broker(secure=True))
        limited.token = "wrong"
        for _ in range(11):
            self.assertRaises(AssertionError, limited.ask, "GET", "queue")
        publisher = self.start("publish", "a", client={"url": limited.url, "ca_file": limited.ca_file})
        # On a slow machine the limit has ended by now.
        self.assertIn(publisher.event()["code"], ("TOO_MANY_FAILED_LOGINS", "UNAUTHORIZED"))
        self.assertNotIn("next try", publisher.log())

    def test_a_revoked_token_ends_the_worker(self):
        created = self.use_token("consume")
        worker = self.start("work")
        self.until_queue("waiting", 1)
        self.broker.ask("DELETE", f"tokens/{created['id']}")
        failure = worker.event()
        self.assertHas(failure, status=401)
        self.assertEqual(worker.exit_code(), 1)
        self.assertNotIn(created["token"], f"{failure} {worker.log()}")

    def test_an_unknown_authority_or_another_name_is_refused(self):
        for client in ({"ca_file": ""}, {"url": self.broker.url.replace("127.0.0.1", "localhost")}):
            self.assertHas(self.publish(client=client), code="TLS_FAILED", outcome_unknown=False)
        self.assertHas(self.ask("GET"), depth=0)

    def test_a_wrong_ca_file_is_named(self):
        for path in (self.broker.ca_file + ".missing", self.file("no certificate", ".pem")):
            self.assertIn(path, self.publish(client={"ca_file": path})["mistake"])

    def test_a_crash_is_not_taken_for_a_wrong_certificate(self):
        worker = self.start("work")
        self.until_queue("waiting", 1)
        self.broker.program.close()
        self.broker.start()
        until(lambda: "next try" in worker.log())
        self.add()
        self.until_queue("totals.acked", 1)

    def test_a_token_without_the_right_to_declare_survives_a_changed_setting(self):
        self.ask("PATCH", max_queue_depth=7, max_attempts=2)
        self.use_token("publish")
        self.assertEqual(self.start("declare", max_attempts=2).event(), {})
        self.assertHas(self.start("declare", max_attempts=3).event(), status=403)

    def test_a_token_may_have_a_byte_order_mark(self):
        token = f"\ufeff{self.use_token('publish')['token']}\r\n"
        files = [{"token_file": self.file(token, ".token", encoding)} for encoding in ("utf-8", "utf-16-le", "utf-16-be")]
        for client in ({"token": token}, *files):
            self.assertIn("id", self.publish(client=client))

    def test_a_renewed_token_file_is_read_again(self):
        old, new = self.use_token("consume"), self.use_token("consume")
        path = self.file(old["token"] + "\n", ".token")
        worker = self.start("work", client={"token_file": path})
        self.until_queue("waiting", 1)
        Path(path).write_text(new["token"])
        self.broker.ask("DELETE", f"tokens/{old['id']}")
        self.add()
        self.until_queue("totals.acked", 1)
        self.assertNotIn(old["token"], worker.log())

    def test_a_renewed_ca_file_is_read_again(self):
        path = self.file(Path(self.closing(Broker(secure=True)).ca_file).read_text(), ".pem")
        caller = self.start("call", ["publish", "a", {}], ["wait", {}], ["publish", "a", {}], client={"ca_file": path})
        self.assertHas(caller.event(), code="TLS_FAILED")
        Path(path).write_text(Path(self.broker.ca_file).read_text() + "\n")
        caller.release()
        self.assertEqual(caller.event(), {"value": {"id": "1", "duplicate": False}})

    def test_a_client_certificate_is_shown_and_its_refusal_is_a_known_outcome(self):
        strict = self.closing(Broker(secure=True))
        strict.ask("PUT", "queue/jobs")
        strict.program.close()
        settings = strict.directory / "plimsoll.toml"
        settings.write_text(settings.read_text().replace(" }", f', client_ca = "{strict.ca_file}" }}'))
        strict.start()
        self.queue, client = "jobs", {"url": strict.url, "token": strict.token, "ca_file": strict.ca_file}
        own, foreign = ({"cert_file": f"{of.directory}/cert.pem", "key_file": f"{of.directory}/key.pem"} for of in (strict, self.broker))
        for identity in ({}, foreign):
            self.assertHas(self.publish(client=client | identity), code="TLS_FAILED", outcome_unknown=False)
        self.assertHas(self.start("work", client=client).event(), code="TLS_FAILED")
        self.assertHas(self.publish(client=client | own), id="1")
