"""The Node client in test runners, bundles and web servers, and the slow cases of its workers. It needs node/packages.txt installed."""

import json
import os
import signal
import subprocess

from case import DRIVER, ROOT
from node_workers import PROGRAMS, NodeCase, is_running
from postgres import Postgres
from testkit import until

FROZEN = """
    test('frozen', async () => {
      clock.useFakeTimers({ now: new Date('2020-01-01T12:00Z') })
      new FakeBroker().install()
      const client = new Client({ log() {} }), jobs = client.jobQueue('q'), seen = []
      const job = jobs.job('a', (data, { attempts }) => (data === 'retry' && attempts === 1 ? JSON.parse('') : seen.push(data)))
      await jobs.scheduleJob('nightly', 'a', 'night', { cron: '@daily' })
      await job.enqueue('later', { at: new Date('2020-01-01T13:00Z') })
      const [first] = await job.enqueueAll(['now', 'retry'])
      await client.worker([jobs], { timeoutMs: 1_000 }).run({ untilEmpty: true })
      expect([seen, await first.result()]).toEqual([['now'], 1])
      clock.advanceTimersByTime(12 * 3_600_000)
      await client.worker([jobs]).run({ untilEmpty: true })
      expect(seen).toEqual(['now', 'retry', 'later', 'night'])
    }, 60_000)
"""
IMPORTS = "import { Client } from 'plimsoll-client'; import { FakeBroker } from 'plimsoll-client/testing'\n"
CRONS = """@hourly;@weekly;@yearly;30 2 * * *;30 1,2 * 3,4,10,11 0;*/30 1-2 * 3,10 0L;30 * * 11 SUN#1;5/20 9 * * mon-fri/2;0 0 L * *
0 0 * * FRI#2;0 0 1 * MON;0 0 1 * +MON;0 0 */2 * 1;0 0 1W * *;0 0 15W * ?;0 0 LW * *;0 0 * JAN-MAR SAT-SUN;0 0 * * 7;10 0 0 29 2 *
0 0 30 2 *;60 * * * *;0 0 * * 1/2;5-1 * * * *;*/0 * * * *;often""".replace("\n", ";").split(";")


class Hosts(NodeCase):
    def test_jest_and_vitest_with_fake_timers(self):
        requires = "const { Client } = require('plimsoll-client'), { FakeBroker } = require('plimsoll-client/testing'), clock = jest"
        test = self.file(requires + FROZEN, ".test.js")
        for config in ({}, {"fakeTimers": {"enableGlobally": True}}):
            config |= {"rootDir": str(DRIVER.parent), "cacheDirectory": str(PROGRAMS.with_name(".cache"))}
            self.assertPasses(self.program(PROGRAMS / "jest", "-i", "--config", json.dumps(config), test))
        test = self.file(IMPORTS + "import { expect, test, vi as clock } from 'vitest'" + FROZEN, ".test.mjs")
        self.assertPasses(self.program(PROGRAMS / "vitest", "run", "--no-cache", "--root", DRIVER.parent, test))

    def test_bundles_of_both_kinds(self):
        work = "const client = new Client(), jobs = client.jobQueue('bundled'), job = jobs.job('a', () => console.log('ran'))\n"
        source = self.file(IMPORTS + work + "job.enqueue().then(() => client.worker([jobs]).run({ untilEmpty: true }))", ".mjs")
        for kind, suffix in (("esm", ".mjs"), ("cjs", ".cjs")):
            words = [PROGRAMS / "esbuild", source, "--bundle", "--minify", "--platform=node", f"--format={kind}"]
            program = self.program(self.file(subprocess.check_output(words, text=True), suffix))
            self.assertEqual(program.line(), "ran\n")
            self.assertPasses(program)

    def test_the_types_in_a_commonjs_project(self):
        source = """
            import * as api from '@opentelemetry/api'
            import { instrument } from 'plimsoll-client/opentelemetry'
            import * as Sentry from '@sentry/node'
            import { reportFailures } from 'plimsoll-client'
            const client = new Client({ aroundEnqueue: [(_, next) => next()], aroundJob: [async (_, next) => void (await next())] })
            instrument(client, api)
            reportFailures(client, Sentry)
            const job = client.jobQueue('q').job('a', async (at: Date) => at, { parse: (json) => new Date(json) })
            // @ts-expect-error The result has another type.
            client.jobQueue('q').job('b', (): number => 1, { parseResult: (json) => new Date(json) })
            void job.enqueue(new Date())
        """
        flags = [*"--noEmit --strict --skipLibCheck --target es2022 --types node --typeRoots".split(), PROGRAMS.with_name("@types")]
        for kind in ("commonjs", "node16"):
            subprocess.run([PROGRAMS / "tsc", *flags, "--module", kind, self.file(IMPORTS + source, ".ts")], check=True)

    def test_one_trace_joins_request_and_job(self):
        spans = self.script("""
            import * as api from '@opentelemetry/api'
            import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node'
            import { instrument } from 'plimsoll-client/opentelemetry'
            const exporter = new InMemorySpanExporter(), tracer = api.trace.getTracer('app')
            new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register()
            instrument(client, api)
            const job = jobs.job('a', () => (tracer.startSpan('query').end(), JSON.parse('')))
            await tracer.startActiveSpan('request', (span) => job.enqueue().then(() => span.end()))
            await client.worker([jobs]).run({ untilEmpty: true })
            const spans = exporter.getFinishedSpans()
            const parent = (span) => spans.find((one) => one.spanContext().spanId === span.parentSpanContext?.spanId)?.name
            console.log(JSON.stringify(spans.map((span) => [span.name, parent(span), span.status.code])))
        """).event()
        send, process = f"send {self.queue}", f"process {self.queue}"
        self.assertEqual(spans[:4], [[send, "request", 0], ["request", None, 0], ["query", process, 0], [process, send, 2]])

    def test_sentry_gets_each_exception_and_each_dead_job(self):
        self.ask("PATCH", max_attempts=1)
        self.enqueue("throw", "late", "crash", "retry", "fine")
        source = f"""
            import * as Sentry from '@sentry/node'
            import {{ Client, reportFailures, RetryLater }} from 'plimsoll-client'
            const unsent = []
            const transport = () => ({{
                send: async ([, items]) => void unsent.push(...items.filter(([{{ type }}]) => type === 'event').map(([, event]) => event)),
                flush: async () => unsent.splice(0).every((event) => !console.log(JSON.stringify(event))),
            }})
            Sentry.init({{ dsn: 'http://key@127.0.0.1/1', transport }})
            const client = new Client(), jobs = client.jobQueue({json.dumps(self.queue)})
            reportFailures(client, Sentry)
            // A child that is killed cannot flush.
            client.aroundJob.push(async (_, next) => (await Sentry.flush(), next()))
            jobs.job('throw', () => JSON.parse('{{'))
            const heed = (_, {{ leaseLost }}) => new Promise((_, reject) => (leaseLost.onabort = () => reject(leaseLost.reason)))
            jobs.job('late', heed, {{ timeoutMs: 500 }})
            jobs.job('crash', () => process.kill(process.pid, 'SIGKILL'))
            jobs.job('retry', () => Promise.reject(new RetryLater(1)))
            jobs.job('fine', () => void Sentry.captureMessage('its own'))
        """
        worker = self.program(PROGRAMS / "plimsoll-worker", self.file(source, ".mjs"), "--processes", "1", "--until-empty")
        events = [worker.event() for _ in range(6)]
        self.assertEqual([event["tags"]["plimsoll.job"] for event in events], ["throw", "throw", "late", "crash", "retry", "fine"])
        self.assertHas(events[0]["exception"]["values"][0], type="SyntaxError")
        self.assertIn("is dead: the worker process died of SIGKILL", events[3]["message"])
        self.assertEqual(len({str(event["fingerprint"]) for event in events[1:5]}), 4)
        self.assertPasses(worker)

    def test_the_rows_of_the_outbox(self):
        host, schema = self.closing(Postgres("Node's outbox")).host, str(ROOT / "tools/plimsoll/src/relay/schema.sql")
        self.environment |= {"PGHOST": host, "PGUSER": "shop", "PGDATABASE": "postgres", "SCHEMA": schema}
        self.run_tests("outbox.mjs")

    def test_the_fakes_due_times_are_the_brokers(self):
        program = self.script(f"""
            import {{ FakeBroker }} from 'plimsoll-client/testing'
            const ask = (options) => jobs.setSchedule('s', '', options).then(() => jobs.schedule('s', 100)).catch((error) => error)
            for (const cron of {json.dumps(CRONS)}) for (const timeZone of ['Europe/Berlin', 'America/New_York', 'Australia/Lord_Howe']) {{
                const real = await ask({{ cron, timeZone }}), broker = new FakeBroker().install()
                if (real.nextMs) Date.now = () => real.nextMs[0] - 1
                const fake = await ask({{ cron, timeZone }})
                broker.uninstall()
                console.log(JSON.stringify([[cron, timeZone], real.nextMs ?? real.code, fake.nextMs ?? fake.code]))
            }}
        """)
        for case, real, fake in (program.event() for _ in CRONS * 3):
            with self.subTest(case):
                self.assertEqual(fake, real)

    def test_a_web_server_with_a_worker_ends_at_a_signal_unless_it_listens_itself(self):
        serve = """
            import { createServer } from 'node:http'
            const server = createServer().listen(0, '127.0.0.1')
            void jobs.worker(() => {}).run()
        """
        starts = ["", "import { onExit } from 'signal-exit'; onExit(() => {})"]
        starts += ["process.once('SIGTERM', () => setTimeout(() => server.close(), 8_000))"]
        hosts = [self.script(start + serve) for start in starts]
        self.until_queue("waiting", 3)
        for host in hosts:
            host.process.terminate()
        self.assertEqual([host.exit_code() for host in hosts], [-signal.SIGTERM, -signal.SIGTERM, 0])

    def test_a_timeout_or_a_lost_lease_kills_the_child_before_the_retry(self):
        self.ask("PATCH", max_attempts=2, lease_ms=6_000)
        self.enqueue("late")
        worker = self.command("--processes", "2")
        first, _ = worker.event(), worker.event()
        self.assertFalse(is_running(first["pid"]))
        self.until_queue("messages.dead", 1)
        self.assertHas(self.ask("GET", "/dead")["dead"][0], error="TimeoutError: the handler timed out after 2000 ms")
        worker.process.terminate()
        self.assertPasses(worker)
        self.proxy(extend=[(410, {}, b'{"code":"GONE","message":"gone"}')])
        self.enqueue("block")
        worker = self.command("--processes", "2")
        second, _ = worker.event(), worker.event()
        self.assertFalse(is_running(second["pid"]))
        until(lambda: not is_running(first["helper"]) and not is_running(second["helper"]))

    def test_children_are_renewed_and_each_job_has_a_fresh_context(self):
        self.enqueue(*["tenant"] * 3)
        worker = self.command("--processes", "1", "--max-jobs", "2", "--until-empty")
        events = [worker.event() for _ in range(6)]
        one, two = ({"pid": events[at]["pid"]} for at in (0, 3))
        end = {"exit": True}
        self.assertEqual(events, [one, one, one | end, two, two | end, {"pid": worker.process.pid} | end])
        self.assertPasses(worker)

    def test_a_worker_whose_children_cannot_start_stops_and_costs_no_attempt(self):
        needed = self.environment["NEEDED"] = self.file("", ".txt") + ".needed"
        os.mkdir(needed)
        worker = self.command("--processes", "1", "--max-jobs", "1")
        self.until_queue("waiting", 1)
        os.rmdir(needed)
        self.enqueue("tenant", "tenant")
        self.assertEqual([worker.exit_code(), self.command().exit_code()], [1, 1])
        self.assertHas(self.ask("POST", "/receive")["messages"][0], id="2", attempts=1)

    def test_the_command_stops_while_its_broker_is_silent(self):
        self.enqueue("polite")
        worker = self.command("--concurrency", "2", "--grace", "0")
        self.assertHas(worker.event(), pid=worker.process.pid)
        self.broker.program.pause()
        self.addCleanup(self.broker.program.resume)
        worker.process.terminate()
        self.assertPasses(worker)
        self.assertNotIn("may come again", worker.log())

    def test_mistakes_in_the_command(self):
        for flags in ("--processes 257", "--processes 1 --concurrency 1", "--grace soon", "--queue other", "--fast", "missing"):
            self.assertEqual(self.command(*flags.split()).exit_code(), 2, flags)
        for flags in ("--max-memory 2G", "--max-memory 0MiB", "--max-memory 1GiB --concurrency 1", "--health 8080", "--health :65536"):
            self.assertEqual(self.command(*flags.split()).exit_code(), 2, flags)
