"""What only the Python client has to deal with: forks, threads and asyncio."""

import asyncio
import logging
import multiprocessing
import signal
import socket
import sys
import time
import warnings
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from unittest import mock

from case import Case
from plimsoll_client import AsyncClient, Client, Message, PlimsollError
from plimsoll_client._leases import Arrivals
from plimsoll_client._linger import Linger
from plimsoll_client._process import now_ms
from plimsoll_client._retry import Retry
from plimsoll_client._transport import LANES, Request
from plimsoll_client._waits import block
from testkit import DEADLINE_SECONDS, until


class Python(Case):
    def open(self):
        return self.closing(Client(self.environment["PLIMSOLL_URL"], token="", timeout_ms=20_000)).queue(self.queue)

    def open_async(self):
        return AsyncClient(self.environment["PLIMSOLL_URL"], token="").queue(self.queue)

    def test_the_wait_for_a_connection_to_a_silent_broker_ends_at_the_timeout(self):
        door = self.closing(socket.create_server(("127.0.0.1", 0)))
        queue = self.closing(Client(f"http://127.0.0.1:{door.getsockname()[1]}", token="", timeout_ms=0)).queue("a")
        self.assertRaises(PlimsollError, queue.status)
        door.accept()[0].close()

        def with_more_time():
            block(queue._operations.transport.attempt(Request("/", b"", ""), Retry(60_000, now_ms())))

        with ThreadPoolExecutor(LANES["other"]) as pool:
            others = [(pool.submit(with_more_time), self.closing(door.accept()[0])) for _ in range(LANES["other"])]
            self.assertRaises(PlimsollError, queue.status)
            self.assertFalse(any(call.done() for call, _ in others))
            for _, connection in others:
                connection.close()

    def test_threads_whose_time_is_over_share_one_last_try(self):
        door = self.closing(socket.create_server(("127.0.0.1", 0)))
        queue = self.closing(Client(f"http://127.0.0.1:{door.getsockname()[1]}", token="", timeout_ms=1_000)).queue("a")
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda _: self.assertRaises(PlimsollError, queue.publish_all, ["a"] * 1_000), range(16)))
        door.setblocking(False)
        # Each try has a connection of its own.
        with self.assertRaises(BlockingIOError):
            for _ in range(9):
                door.accept()[0].close()

    def test_a_publish_whose_time_passes_behind_an_unanswered_one_gets_no_try(self):
        door = self.closing(socket.create_server(("127.0.0.1", 0)))
        queue = self.closing(Client(f"http://127.0.0.1:{door.getsockname()[1]}", token="", timeout_ms=0)).queue("a")
        with ThreadPoolExecutor(1) as pool, mock.patch.object(Retry, "response_ms", return_value=4_000):
            pool.submit(queue.publish, "first")
            self.closing(door.accept()[0])
            with self.assertRaises(PlimsollError) as failure:
                queue.publish("second")
        self.assertFalse(failure.exception.outcome_unknown)

    def test_an_async_close_does_not_wait_for_later_publishes(self):
        door = self.closing(socket.create_server(("127.0.0.1", 0)))

        async def main():
            client, calls = AsyncClient(f"http://127.0.0.1:{door.getsockname()[1]}", token="", timeout_ms=1_000), []
            for nth in range(10 * DEADLINE_SECONDS):
                calls.append(asyncio.ensure_future(client.close() if nth == 5 else client.queue("a").publish("a")))
                await asyncio.sleep(0.1)
                if is_closed := nth > 5 and calls[5].done():
                    break
            await asyncio.gather(*calls, return_exceptions=True)
            self.assertTrue(is_closed)

        asyncio.run(main())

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
        self.assertEqual(queue.publish("b").id, "2")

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
        self.assertHas(self.ask("GET")["totals"], acked=0, nacked=1, delivered=1)

    def test_an_exit_in_the_handler_gives_back_and_ends_the_worker(self):
        self.add()
        with self.assertLogs("plimsoll_client"), self.assertRaises(SystemExit):
            self.open().worker(lambda _: sys.exit(3)).run()
        self.assertHas(self.ask("GET")["totals"], acked=0, nacked=1)

    def test_a_forked_child_has_the_programs_own_signal_handlers(self):
        def handle(_message):
            worker.stop()
            child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,), daemon=True)
            child.start()
            child.terminate()
            child.join(DEADLINE_SECONDS)
            codes.append(child.exitcode)
            child.kill()

        self.add()
        worker, codes = self.open().worker(handle), []
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)
            worker.run()
        self.assertEqual((codes, signal.getsignal(signal.SIGTERM)), ([-signal.SIGTERM], signal.SIG_DFL))

    def test_a_message_goes_to_a_process_pool_whose_result_is_kept(self):
        def handle(message):
            worker.stop()
            return pool.submit(Message.json, message)

        self.ask("PATCH", result_retention_ms=600_000)
        self.add(payload="[1]")
        worker = self.open().worker(handle)
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            worker.run()
        self.assertHas(self.ask("GET", "/messages/1/result"), result=[1])

    def test_a_logging_handler_may_publish(self):
        class Shipping(logging.Handler):
            def emit(self, record):
                queue.publish(record.getMessage())

        self.proxy(messages=[(503, {}, b"")])
        queue, logger, handler = self.open(), logging.getLogger("plimsoll_client"), Shipping()
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)
        logger.warning("first")
        self.until_queue("depth", 2)

    def test_a_job_is_called_as_its_function_is(self):
        jobs = Client(self.broker.url, token="").job_queue(self.queue)
        add = jobs.job(name="add")(lambda x, y=1: x + y)
        self.assertEqual(add(2), 3)
        self.assertRaises(TypeError, add.enqueue, 1, z=2)
        self.assertRaises(TypeError, jobs.job, lambda *values: None)
        self.assertRaises(ValueError, jobs.job(name="add"), lambda: None)
        add.enqueue(2, 3)
        self.assertHas(self.ask("GET", "/messages/1"), payload='{"x":2,"y":3}', headers={"job": "add"})

    def test_a_cancelled_worker_cancels_its_handlers_and_costs_no_attempt(self):
        async def main():
            async def handle(_message):
                try:
                    running.cancel()
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(0)
                    events.append("cleaned up")

            running = asyncio.create_task(self.open_async().worker(handle).run())
            await asyncio.wait([running], timeout=DEADLINE_SECONDS)
            events.append(running.cancelled())

        self.add()
        events = []
        asyncio.run(main())
        self.assertEqual(events, ["cleaned up", True])
        self.assertHas(self.ask("POST", "/receive", wait_ms=20_000)["messages"][0], attempts=1)

    def test_a_lone_publish_keeps_its_place_and_is_sent_once_for_each_try(self):
        async def main(queue):
            await queue.status()
            return await asyncio.gather(*map(queue.publish, "abc"))

        for fault, tries in ((None, 1), (0.2, 1), ("lose", 2), ((503, {}, b""), 2), ((200, {}, b'{"results": []}'), 0)):
            with self.subTest(fault):
                proxy, queue = self.proxy(messages=[fault]), self.open()
                queue.status()
                if not tries:
                    self.assertRaises(PlimsollError, queue.publish, "a")
                    continue
                first = int(queue.publish("a").id)
                self.assertEqual(proxy.seen.count("messages"), tries)
                proxy.faults["messages"] = [fault]
                sent = asyncio.run(main(self.open_async()))
                self.assertEqual([(int(one.id) - first, one.duplicate) for one in sent], [(1, fault == "lose"), (2, False), (3, False)])

    def test_the_response_to_a_cancelled_lone_publish_reaches_no_other(self):
        async def main(queue):
            await queue.status()
            lone = asyncio.create_task(queue.publish("a"))
            await asyncio.sleep(0)
            self.until_queue("depth", 1)
            lone.cancel()
            return await queue.publish("b"), await queue.publish("c")

        self.assertEqual([one.id for one in asyncio.run(main(self.open_async()))], ["2", "3"])

    def test_a_cancelled_publish_is_not_tried_again(self):
        async def main():
            refused = asyncio.create_task(queue.publish("cancelled"))
            await asyncio.to_thread(until, lambda: len(proxy.seen) > 1)
            refused.cancel()
            await asyncio.wait([refused])
            # The I/O thread has seen the cancellation when it has answered a later call.
            await queue.status()
            kept = asyncio.create_task(queue.publish("kept"))
            tries = len(proxy.seen)
            # One try may have been on its way.
            await asyncio.to_thread(until, lambda: len(proxy.seen) > tries + 1)
            proxy.faults.clear()
            await kept

        proxy = self.proxy(messages=[(503, {}, b"")] * 1_000)
        queue = self.open_async()
        asyncio.run(main())
        self.assertEqual([one["payload"] for one in self.ask("GET", "/messages?max=9")["messages"]], ["kept"])

    def test_data_that_lay_unread_through_two_pauses_does_not_pass_for_fresh(self):
        def arrive():
            arrived_ms.append(time.monotonic() * 1_000)
            theirs.send(b"a")

        async def main():
            reader, writer = await asyncio.open_connection(sock=ours)
            with closing(writer), closing(Arrivals()) as arrivals:
                # One turn of the loop has the arrival, a tick, and a pause that makes the next tick due.
                asyncio.get_running_loop().call_later(-1, arrive)
                asyncio.get_running_loop().call_later(0.1, time.sleep, 0.2)
                time.sleep(0.2)
                await reader.read(1)
                return arrivals.since_ms

        (ours, theirs), arrived_ms = map(self.closing, socket.socketpair()), []
        self.assertLess(asyncio.run(main()), arrived_ms[0])

    def test_an_async_client_outlives_its_event_loop(self):
        queue = self.open_async()
        self.assertEqual([asyncio.run(queue.publish("a")).id for _ in range(2)], ["1", "2"])
        with self.assertRaises(PlimsollError):
            asyncio.run(queue.result("1", 0))

    def test_acks_wait_for_each_other_only_while_that_holds_up_no_message(self):
        async def waits(ms, unsettled, arrival_ms=None):
            clock.return_value = ms
            ack = asyncio.ensure_future(linger.wait(unsettled))
            await asyncio.sleep(0)
            has_waited = not ack.done()
            if arrival_ms:
                clock.return_value = arrival_ms
                linger.note_arrival(unsettled)
            await ack
            return has_waited

        linger, lone, busy = Linger(8), (100, 1), (101, 4)
        trickle, ordered = [(ms, 1, ms + 6) for ms in (102, 109, 116)], [(ms, 1) for ms in (123, 130, 137)]
        with mock.patch("plimsoll_client._linger.now_ms") as clock:
            found = [asyncio.run(waits(*step)) for step in (lone, busy, *trickle, *ordered)]
        self.assertEqual(found, [False, False, True, True, True, True, True, False])
