"""Transactions, also when a queue, the memory or the disk is full."""

from concurrent.futures import ThreadPoolExecutor

from case import Case, drain, pump, take
from pika import BasicProperties
from pika.spec import Tx
from testkit import until


def begin(case, **options):
    channel = case.connect(**options).channel()
    channel.tx_select()
    return channel


def move(channel, source, target):
    """The ack comes first, and must still wait for the publish."""
    got, _, body = take(channel, source)
    channel.basic_ack(got.delivery_tag)
    channel.basic_publish("", target, body)


class Transactions(Case):
    def test_only_what_is_committed_takes_effect_and_it_outlasts_a_kill(self):
        self.fill(self.channel("jobs", "done"), "jobs", 3)
        worker = begin(self)
        for end in (worker.tx_rollback, worker.tx_commit, worker.close):
            move(worker, "jobs", "done")
            end()
        self.restart()
        self.assertEqual([drain(self.channel(), of) for of in ("jobs", "done")], [[b"0", b"2"], [b"1"]])

    def test_transactions_that_arrive_together_stay_apart(self):
        self.fill(self.channel("jobs", "done"), "jobs", 4)
        worker = self.connect().channel()
        tags = [take(worker, "jobs")[0].delivery_tag for _ in range(4)]
        worker._impl.add_callback(lambda _: None, [Tx.SelectOk, Tx.CommitOk, Tx.RollbackOk], one_shot=False)
        for tag, step in zip(tags, (Tx.Select, Tx.Rollback, Tx.Commit, Tx.Rollback), strict=True):
            worker._impl.basic_publish("", "done", b"%d" % (tag - 1))
            worker._impl.basic_ack(tag)
            worker._impl._send_method(step())
        worker.close()
        self.assertEqual([drain(self.channel(), of) for of in ("jobs", "done")], [[b"1", b"3"], [b"0", b"2"]])

    def test_a_publish_is_routed_at_once_and_returned_at_the_commit(self):
        worker, returned = begin(self), []
        worker.add_on_return_callback(lambda _, how, properties, body: returned.append((how.routing_key, properties.headers, body)))
        worker.basic_publish("amq.direct", "a", b"early", BasicProperties(headers={"n": 1}), mandatory=True)
        worker.queue_declare("a")
        worker.queue_bind("a", "amq.direct")
        worker.connection.process_data_events()
        self.assertEqual(returned, [])
        worker.tx_commit()
        pump(worker, lambda: returned == [("a", {"n": 1}, b"early")])

    def test_a_commit_that_a_queue_refuses_gives_its_jobs_back(self):
        channel = self.channel("jobs")
        channel.queue_declare("full", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
        self.fill(channel, "jobs", 2)
        worker = begin(self)
        for _ in range(2):
            move(worker, "jobs", "full")
        with self.refused(406, "partial tx completion"):
            worker.tx_commit()
        self.assertEqual([take(channel, of)[2] for of in ("full", "jobs", "jobs")], [b"0", b"0", b"1"])

    def test_a_channel_has_one_mode(self):
        for act in (self.channel().tx_select, self.channel().tx_commit, self.channel().tx_rollback, begin(self).confirm_delivery):
            with self.refused(406):
                act()

    def test_a_worker_commits_at_level_hard_and_keeps_its_job_at_zero_bytes(self):
        self.use_small_disk()
        self.fill(self.channel("jobs", "done"), "jobs", 3)
        self.broker.ask("PATCH", "limits", disk={"soft": {"share": "98%"}, "hard": {"share": "97%"}})
        until(lambda: self.broker.ask("GET", "node")["level"] == "hard")
        worker = begin(self)
        move(worker, "jobs", "done")
        worker.tx_commit()
        filler, is_full = self.fill_disk()
        worker.basic_ack(take(worker, "jobs")[0].delivery_tag)
        worker.tx_commit()
        move(worker, "jobs", "done")
        with ThreadPoolExecutor() as pool:
            commit = pool.submit(worker.tx_commit)
            until(lambda: is_full() and self.is_blocked())
            self.assertEqual((commit.done(), self.queue("jobs")["totals"]["acked"]), (False, 2))
            filler.truncate(0)
            commit.result()
        self.assertEqual((drain(worker, "done"), self.queue("jobs")["totals"]["acked"]), ([b"0", b"2"], 3))


class Memory(Case):
    def flags(self):
        return [*super().flags(), "--set", "http.body_budget=8MiB"]

    def test_open_transactions_are_bounded_and_hold_up_nobody(self):
        other, greedy = self.channel("a"), begin(self)

        def stage(channel, mebibytes):
            for _ in range(4 * mebibytes):
                channel.basic_publish("", "a", bytes(256 << 10))
            channel.queue_declare("a", passive=True)

        stage(greedy, 47)
        other.basic_publish("", "a", b"passes")
        with self.refused(406, "http.body_budget"):
            stage(greedy, 1)
        self.assertEqual(drain(other, "a"), [b"passes"])
        stage(later := begin(self), 2)
        later.tx_commit()
        self.assertEqual(self.queue("a")["messages"]["ready"], 8)
