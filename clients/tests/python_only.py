"""What only the Python client has to deal with: forks, threads and coroutines."""

import multiprocessing
import sys
import warnings
from concurrent.futures import ThreadPoolExecutor

from case import Case
from plimsoll_client import Client
from testkit import DEADLINE_SECONDS


class Python(Case):
    def open(self):
        return self.closing(Client(self.environment["PLIMSOLL_URL"], token="", timeout_ms=20_000)).queue(self.queue)

    def test_a_forked_child_opens_its_own_connection(self):
        proxy = self.proxy()
        queue = self.open()
        queue.publish("parent")
        child = multiprocessing.get_context("fork").Process(target=queue.publish, args=("child",), daemon=True)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # The harness has threads.
            child.start()
        child.join(DEADLINE_SECONDS)
        self.assertEqual(queue.publish("parent").id, "3")
        self.assertEqual(len(proxy.peers), 2)

    def test_threads_share_a_client(self):
        queue = self.open()
        with ThreadPoolExecutor(8) as threads:
            results = list(threads.map(queue.publish, map(str, range(32))))
        stored = {message["id"]: message["payload"] for message in self.ask("GET", "/messages?max=32")["messages"]}
        self.assertEqual(stored, {result.id: str(number) for number, result in enumerate(results)})

    def test_a_connection_that_the_broker_closed_is_not_used(self):
        queue = self.open()
        queue.publish("a")
        self.broker.program.close()
        self.broker.start()
        with self.assertNoLogs("plimsoll_client"):
            queue.publish("b")

    def test_a_coroutine_that_never_ran_is_not_acknowledged(self):
        async def handle(_message):
            pass

        def wrapper(message):
            worker.stop()
            return self.closing(handle(message))

        self.assertRaises(TypeError, self.open().worker, handle)
        self.add()
        worker = self.open().worker(wrapper)
        with self.assertLogs("plimsoll_client"):
            worker.run()
        self.assertHas(self.ask("GET")["totals"], acked=0, nacked=1)

    def test_an_exit_in_the_handler_gives_back_and_ends_the_worker(self):
        self.add()
        with self.assertLogs("plimsoll_client"), self.assertRaises(SystemExit):
            self.open().worker(lambda _: sys.exit(3)).run()
        self.assertHas(self.ask("GET")["totals"], acked=0, nacked=1)
