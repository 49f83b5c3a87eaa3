"""What only the Node client has to deal with: any number of calls at once, and an event loop that is blocked."""

import json

from case import Case


class Node(Case):
    def test_a_burst_of_publishes_takes_few_connections(self):
        self.ask("PATCH", max_queue_depth=0)
        proxy = self.proxy()
        source = f"""
            import {{ Client }} from 'plimsoll-client'
            const queue = new Client().queue({json.dumps(self.queue)})
            await Promise.all(Array.from({{ length: 20_000 }}, () => queue.publish('a')))
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)
        self.assertHas(self.ask("GET"), depth=20_000)
        self.assertLess(len(proxy.peers), 5)

    def test_the_wait_for_a_connection_to_a_silent_broker_ends_at_the_timeout(self):
        source = """
            import { once } from 'node:events'
            import { createServer } from 'node:net'
            const inner = (name) => import(`./node_modules/plimsoll-client/dist/${name}.js`)
            const [{ Transport }, { Retry }, { now }] = await Promise.all(['transport', 'retry', 'time'].map(inner))
            const door = createServer().listen(0, '127.0.0.1')
            await once(door, 'listening')
            const transport = new Transport([new URL(`http://127.0.0.1:${door.address().port}`)], () => {}, undefined, () => {})
            const fail = (ms) => transport.attempt({ path: '/', lane: 'other' }, new Retry(ms, now())).catch((error) => [ms, error.code])
            await fail(0)
            const first = await Promise.race([...Array(8).fill(60_000), 0].map(fail))
            process.exit(first.join() === '0,CONNECTION_FAILED' ? 0 : 1)
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)

    def test_close_waits_for_earlier_publishes_and_not_for_later_ones(self):
        source = f"""
            import {{ Client }} from 'plimsoll-client'
            const client = new Client()
            const queue = client.queue({json.dumps(self.queue)})
            let [count, closedAt] = [0, undefined]
            const run = async () => {{ for (; count < 200; count++) await queue.publish('a') }}
            await Promise.all([run(), client.close().then(() => new Promise(setImmediate)).then(() => {{ closedAt = count }})])
            process.exit(closedAt > 0 && closedAt < 100 ? 0 : 1)
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)

    def test_a_map_of_headers_is_taken_and_a_log_that_throws_does_no_harm(self):
        self.proxy(messages=[(503, {}, b"")])
        source = f"""
            import {{ Client }} from 'plimsoll-client'
            const queue = new Client({{ log: () => JSON.parse('') }}).queue({json.dumps(self.queue)})
            await queue.publish('a', {{ headers: new Map([['b', 'c']]) }})
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)
        self.assertHas(self.ask("GET", "/messages/1"), headers={"b": "c"})

    def test_standard_error_on_a_full_disk_does_no_harm(self):
        self.proxy(messages=[(503, {}, b"")] * 3)
        source = f"""
            import {{ spawnSync }} from 'node:child_process'
            import {{ openSync }} from 'node:fs'
            import {{ Client }} from 'plimsoll-client'
            if (!process.argv.includes('child')) {{
                const stdio = ['ignore', 'ignore', openSync('/dev/full', 'w')]
                process.exit(spawnSync(process.execPath, [process.argv[1], 'child'], {{ stdio }}).status ?? 1)
            }}
            await new Client().queue({json.dumps(self.queue)}).publish('a')
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)
        self.assertHas(self.ask("GET"), depth=1)

    def test_throttles_of_the_status_can_be_changed(self) -> None:
        throttle = {"name": "mail", "key": [{"header": "to"}], "when_key_missing": "unthrottled", "only": {"header": "job", "is": ["a"]}}
        self.ask("PATCH", throttles=[{**throttle, "limits": [{"count": 1, "per_ms": 1_000}]}])
        source = f"""
            import {{ Client }} from 'plimsoll-client'
            const queue = new Client().queue({json.dumps(self.queue)})
            const {{ throttles }} = (await queue.status()).settings
            throttles[0].limits[0].perMs += 7
            await queue.update({{ throttles }})
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)
        self.assertEqual(self.ask("GET")["settings"]["throttles"], [{**throttle, "limits": [{"count": 1, "per_ms": 1_007}]}])

    def test_a_throttle_with_the_names_of_the_http_api_is_refused(self) -> None:
        throttles = {
            "per_ms": {"name": "mail", "limits": [{"count": 1, "perMs": 1_000, "per_ms": 2_000}]},
            "when_key_missing": {"name": "mail", "limits": [{"count": 1, "perMs": 1_000}], "when_key_missing": "unthrottled"},
        }
        for name, throttle in throttles.items():
            outcomes = self.calls(["declare", {"throttles": [throttle]}], ["update", {"throttles": [throttle]}])
            self.assertEqual(outcomes, [{"mistake": f'unknown option "{name}"'}] * 2)
