"""The blocking Python client in programs that fork, patch, freeze the clock, interrupt it or shut down."""

import shutil
import signal
import socket
import textwrap
import threading
import time
from contextlib import suppress
from pathlib import Path

from case import Case
from servers import SERVERS
from testkit import until

OPEN = """
import asyncio, os, select, signal, sys, threading, time
from plimsoll_client import *
queue = Client(timeout_ms=float(os.environ["TIMEOUT_MS"])).queue(os.environ["QUEUE"])
def failure(call, *arguments):
    try:
        call(*arguments)
    except PlimsollError as error:
        return error.code
def await_release():
    select.select([0], [], [])
"""
PATCH = "import gevent.monkey; gevent.monkey.patch_all()"
DJANGO = """
from django.conf import settings
from django.db import connection
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
def query():
    return connection.cursor().execute("select 1").fetchone()[0]
"""
BUSY = 503, {}, b""


class Host(Case):
    def script(self, *parts, timeout_ms=60_000):
        self.environment.update(QUEUE=self.queue, TIMEOUT_MS=str(timeout_ms))
        return self.program("-u", self.file("\n".join(map(textwrap.dedent, parts)), ".py"))

    def assertPrints(self, program, *lines):
        self.assertEqual([program.line().strip() for _ in lines], list(lines), program.log())
        self.assertEqual(program.exit_code(), 0, program.log())
        self.assertNotIn("Traceback", program.log())


class Servers(Host):
    secure = True

    def test_each_web_server_publishes_and_works(self):
        for server in SERVERS:
            with self.subTest(server):
                # check-clients.sh has named it as skipped.
                if not shutil.which(SERVERS[server][0]):
                    self.skipTest("it is not installed")
                publisher = self.served(server, self.job("together", *[["publish", "a", {}]] * 5))
                ids = {one["value"]["id"] for one in publisher.event()["outcomes"]}
                self.assertPrints(publisher)
                worker = self.served(server, self.job("work"))
                self.assertEqual({worker.event()["id"] for _ in range(5)}, ids)
                worker.process.terminate()
                self.assertPrints(worker)


class Gevent(Host):
    def test_greenlets_share_requests_and_django_goes_on(self):
        text = """
            calls = [gevent.spawn(queue.publish, "a") for _ in range(50)]
            print(len({call.get().id for call in calls}), query())
        """
        for start in ((PATCH, OPEN), (OPEN, PATCH), (OPEN, "queue.status()", PATCH)):
            with self.subTest(start):
                proxy = self.proxy(messages=[0.2] * 50)
                self.assertPrints(self.script(*start, DJANGO, text), "50 1")
                self.assertLess(len(proxy.seen), 25)

    def test_greenlets_publish_where_threads_are_not_patched(self):
        text = """
            calls = [gevent.spawn(queue.publish, "a") for _ in range(20)]
            print(len({call.get().id for call in calls}))
        """
        self.assertPrints(self.script(PATCH.replace("()", "(thread=False)"), OPEN, text), "20")

    def test_handlers_and_other_greenlets_query_while_a_worker_runs(self):
        text = """
            def handle(message):
                if message.text() == "slow":
                    message.lease_lost.wait()
                print(query())
            queue.publish_all(["slow", "fast"])
            running = gevent.spawn(queue.worker(handle, timeout_ms=300).run, until_empty=True)
            while not running.dead:
                query()
                gevent.sleep(0)
            print(running.get(), query())
        """
        self.ask("PATCH", max_attempts=1)
        for start in ((PATCH, OPEN), (OPEN, "queue.worker(print).run(until_empty=True)", PATCH)):
            with self.subTest(start):
                self.assertPrints(self.script(*start, DJANGO, text), "1", "1", "None 1")

    def test_a_timeout_of_the_sender_costs_the_others_nothing(self):
        proxy = self.proxy(messages=[0.2, "hold"])
        text = """
            def impatient():
                with gevent.Timeout(None, False) as timeout:
                    gevent.spawn(lambda: (await_release(), sender.kill(timeout)))
                    queue.publish("b")
            first, sender, other = gevent.spawn(queue.publish, "a"), gevent.spawn(impatient), gevent.spawn(queue.publish, "c")
            print(sender.get(), other.get().id, queue.publish("d").id)
        """
        program = self.script(PATCH, OPEN, text)
        self.until_queue("depth", 3)
        program.release()
        self.assertPrints(program, "None 3 4")
        self.assertLessEqual(len(proxy.seen), 4)


class Process(Host):
    def test_a_child_that_was_forked_without_hooks_has_its_own_connections(self):
        proxy = self.proxy()
        text = """
            import ctypes
            queue.publish("parent")
            if not ctypes.PyDLL(None).fork():
                signal.alarm(30)
                print(queue.publish("child").id)
                os._exit(0)
            os.wait()
            print(queue.publish("parent").id)
        """
        self.assertPrints(self.script(OPEN, text), "2", "3")
        self.assertEqual(len(proxy.peers), 2)

    def test_calls_need_no_thread(self):
        self.environment["PLIMSOLL_URL"] = self.proxy(messages=[BUSY]).url.replace("127.0.0.1", "broker.invalid")
        text = """
            import _thread, socket
            def refuse(*_):
                raise RuntimeError("can't start new thread")
            threading.Thread.start = _thread.start_new_thread = refuse
            socket.getaddrinfo = lambda _, *rest, real=socket.getaddrinfo: real("127.0.0.1", *rest)
            Pacer(1).ready()
            print(queue.publish("a").id)
        """
        program = self.script(OPEN, text)
        self.assertPrints(program, "1")
        self.assertIn("next try", program.log())

    def test_no_thread_is_left_behind(self):
        text = """
            queue.publish("a")
            print(threading.active_count())
            queue.worker(lambda _: None).run(until_empty=True)
            while threading.active_count() > 1:
                time.sleep(0.01)
        """
        self.assertPrints(self.script(OPEN, text), "1")

    def test_calls_work_at_each_stage_of_an_exit(self):
        text = """
            import atexit
            class Last:
                def __del__(self, queue=queue, write=os.write):
                    write(1, queue.publish("destructor").id.encode())
            last = Last()
            atexit.register(lambda: print(queue.publish("atexit").id))
            threading.Thread(target=lambda: (threading.main_thread().join(), print(queue.publish("thread").id))).start()
        """
        self.environment["PLIMSOLL_URL"] = self.proxy(messages=[None, None, "lose"]).url.replace("127.0.0.1", "localhost")
        self.assertPrints(self.script(OPEN, text), "1", "2", "3")

    def test_a_call_works_inside_an_event_loop(self):
        text = """
            async def main():
                print(queue.publish("a").id, len(asyncio.all_tasks()))
                queue.worker(lambda message: print(asyncio.run(asyncio.sleep(0, message.id)))).run(until_empty=True)
            asyncio.run(main())
        """
        self.assertPrints(self.script(OPEN, text), "1 1", "1")

    def test_a_signal_handler_publishes_during_a_publish_and_waits_for_a_thread_that_does(self):
        self.proxy(messages=["hold"])
        text = """
            def handle(*_):
                print(queue.publish("handler").id)
                thread = threading.Thread(target=lambda: print(queue.publish("thread").id))
                thread.start()
                thread.join()
            signal.signal(signal.SIGUSR1, handle)
            print(queue.publish("main").id)
        """
        program = self.script(OPEN, text, timeout_ms=24_000)
        self.until_queue("depth", 1)
        program.process.send_signal(signal.SIGUSR1)
        self.assertPrints(program, "2", "3", "1")

    def test_the_exception_of_a_signal_handler_reaches_the_caller(self):
        self.proxy(messages=["hold"])
        text = """
            def handle(*_):
                raise TimeoutError("alarm")
            signal.signal(signal.SIGALRM, handle)
            try:
                queue.publish("a")
            except TimeoutError as error:
                print(error, queue.publish("b").id)
        """
        program = self.script(OPEN, text)
        self.until_queue("depth", 1)
        until(lambda: ") S " in Path(f"/proc/{program.process.pid}/stat").read_text())
        program.process.send_signal(signal.SIGALRM)
        self.assertPrints(program, "alarm 2")

    def test_an_interruption_in_any_function_leaves_the_client_usable(self):
        text = """
            import itertools, warnings
            from concurrent.futures import ThreadPoolExecutor
            warnings.simplefilter("ignore")
            sys.unraisablehook = lambda _: None
            def trace(*_):
                if next(calls) == chosen:
                    raise KeyboardInterrupt
            other = ThreadPoolExecutor(1)
            for chosen in itertools.count():
                calls = itertools.count()
                try:
                    sys.settrace(trace)
                    queue.publish("a")
                    sys.settrace(None)
                except KeyboardInterrupt:
                    pass
                assert not other.submit(queue.publish, "b").result().duplicate
                if next(calls) <= chosen:
                    break
            print(chosen > 20)
        """
        program = self.script(OPEN, text, timeout_ms=15_000)
        until(lambda: program.process.poll() is not None, 120)
        self.assertPrints(program, "True")


class Time(Host):
    def test_pauses_and_timeouts_end_while_the_clock_is_frozen(self):
        text = """
            queue.publish("a")
            queue.worker(lambda message: print(message.text())).run(until_empty=True)
            print(failure(Client(timeout_ms=300).queue(queue.name).publish, "b") is None)
        """
        freezegun = "import freezegun; freezegun.freeze_time('2020-01-01').start()"
        machine = "import time_machine; time_machine.travel(0, tick=False).start()"
        for start in ((freezegun, OPEN), (OPEN, freezegun), (OPEN, machine)):
            with self.subTest(start):
                self.proxy(messages=[BUSY, None, *[BUSY] * 1_000])
                self.assertPrints(self.script(*start, text), "a", "False")

    def test_a_response_without_end_does_not_outlast_the_timeout(self):
        def serve(door, start, piece, seconds):
            with suppress(OSError), door.accept()[0] as peer:
                peer.sendall(start)
                while True:
                    peer.sendall(piece)
                    time.sleep(seconds)

        programs = []
        for scheme, *response in (
            ("http", b"HTTP/1.1 200 OK\r\na: ", b"a", 0.05),
            ("http", b"HTTP/1.1 200 OK\r\ncontent-length: 99999\r\n\r\n", b"a", 0.05),
            ("http", b"", b"HTTP/1.1 100 Continue\r\n\r\n" * 100, 0),
            ("https", b"\x16\x03\x03\x30\x00", b"\x02", 0.05),
        ):
            door = self.closing(socket.create_server(("127.0.0.1", 0)))
            threading.Thread(target=serve, args=(door, *response), daemon=True).start()
            self.environment["PLIMSOLL_URL"] = f"{scheme}://127.0.0.1:{door.getsockname()[1]}"
            programs.append(self.script(OPEN, "print(failure(queue.publish, 'a'))", timeout_ms=0))
        for program in programs:
            self.assertPrints(program, "CONNECTION_FAILED")

    def test_the_wait_for_a_result_is_not_retried_after_its_timeout(self):
        proxy = self.proxy(**{f"result?wait_ms={ms}": [BUSY] * 1_000 for ms in (1, 2)})
        self.assertPrints(self.script(OPEN, "print(failure(queue.result, '1', 1) is None)"), "False")
        self.assertLessEqual(len(proxy.seen), 2)

    def test_a_silent_resolver_does_not_outlast_the_timeout(self):
        self.environment["PLIMSOLL_URL"] = "http://broker.invalid"
        text = """
            import socket
            socket.getaddrinfo = lambda *_: time.sleep(600)
            print(failure(queue.status))
        """
        self.assertPrints(self.script(OPEN, text, timeout_ms=0), "CONNECTION_FAILED")
