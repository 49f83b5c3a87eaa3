"""The twin of peer-pg-boss.mjs, for Procrastinate."""
# mypy: disable-error-code="import-not-found, untyped-decorator"

import asyncio
import sys

from procrastinate import App, PsycopgConnector

CONCURRENCY = int(sys.argv[2]) if sys.argv[2:] else 8
app = App(connector=PsycopgConnector(max_size=CONCURRENCY + 2))


@app.task(name="nothing")
async def nothing(count: int) -> None: ...


async def main(count: int) -> None:
    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        await nothing.batch_defer_async(*[{"count": count}] * count)
        print("stored", flush=True)
        sys.stdin.read()
        await app.run_worker_async(concurrency=CONCURRENCY, wait=False, delete_jobs="successful")
        print("handled", flush=True)


asyncio.run(main(int(sys.argv[1])))
