#!/usr/bin/env python3
"""Draws a broker whose publishers outrun its workers until the disk is full.

    benches/features/show-full-disk.py target/release/plimsoll docs/pictures/full_disk.svg

The broker has its default limits, and a small ext4 of its own, which needs root. The script fails if a receive or an ack is refused,
or if no second has acks without publishes.
"""

import os
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/testkit/python"))
import small_disk
from testkit import Broker, clear_environment

DISK_MIB, MESSAGE_KIB, SECONDS = 512, 64, 35
PUBLISHERS, PUBLISH_RATE, WORKERS, ACK_RATE = 6, 400, 4, 40
QUEUE = "POST /api/v1/queue/jobs"
LEFT, RIGHT, PANEL = 56, 730, 130
STYLE = (
    "svg{color:#1f2328}text,rect{fill:currentColor}polyline{fill:none;stroke:currentColor;stroke-width:2;stroke-linejoin:round}"
    ".page{color:#fff}.head{font-weight:bold}.dim{color:#656d76}.grid{opacity:.15;stroke-width:1}.band{opacity:.12}"
    ".publish{color:#0969da}.ack{color:#1a7f37}.soft{color:#9a6700}.hard{color:#cf222e}.soft,.hard{stroke-dasharray:6 4;stroke-width:1}"
    "@media(prefers-color-scheme:dark){svg{color:#f0f6fc}.page{color:#0d1117}.dim{color:#9198a1}"
    ".publish{color:#4493f8}.ack{color:#3fb950}.soft{color:#d29922}.hard{color:#f85149}}"
)
# What happened, and in which second.
Event = tuple[str, int]


def paced(began: float, rate: float) -> Iterator[None]:
    """Does not make up for lost time."""
    due = began
    while due < began + SECONDS:
        yield
        now = time.monotonic()
        due = max(due + 1 / rate, now)
        time.sleep(due - now)


def publish(broker: Broker, began: float) -> Iterator[Event]:
    with closing(broker.connect()) as connection:
        for _ in paced(began, PUBLISH_RATE / PUBLISHERS):
            response = connection.send(f"{QUEUE}/messages", os.urandom(MESSAGE_KIB << 10))
            if response.status != 429:
                response.expect_success()
            yield "refused" if response.status == 429 else "published", int(time.monotonic() - began)


def work(broker: Broker, began: float) -> Iterator[Event]:
    with closing(broker.connect()) as connection:
        for _ in paced(began, ACK_RATE / WORKERS):
            for message in connection.send(f"{QUEUE}/receive").json()["messages"]:
                assert connection.send(f"{QUEUE}/ack", {"receipt": message["receipt"]}).json()["result"] == "done"
                yield "acked", int(time.monotonic() - began)


def disk_mib(broker: Broker, gauge: str) -> float:
    lines = broker.send("GET /metrics").body.decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(f"plimsoll_disk_{gauge}_bytes")) / 2**20


def start(program: str, stack: ExitStack) -> Broker:
    disk = small_disk.mount(stack, DISK_MIB)
    return stack.enter_context(closing(Broker(program, prepare=lambda data: data.symlink_to(disk))))


def x_of(second: float) -> int:
    return round(LEFT + (RIGHT - LEFT) * second / SECONDS)


def text(x: float, y: float, style: str, words: object, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" class="{style}" text-anchor="{anchor}">{words}</text>'


def panel(top: int, title: str, most: int, curves: Sequence[tuple[str, str, Sequence[float]]]) -> Iterator[str]:
    """A curve has a style, a label, and a value for each second."""

    def line(style: str, values: Sequence[float]) -> str:
        points = " ".join(f"{x_of(at + 0.5)},{top + PANEL * (1 - value / most):.0f}" for at, value in enumerate(values))
        return f'<polyline class="{style}" points="{points}"/>'

    yield text(LEFT, top - 14, "head", title)
    for share in (0, 0.5, 1):
        y = top + PANEL * (1 - share)
        yield f'<polyline class="grid" points="{LEFT},{y} {RIGHT},{y}"/>'
        yield text(LEFT - 8, y + 4, "dim", round(most * share), "end")
    for at, (style, label, values) in enumerate(curves):
        yield line(style, values)
        yield text(RIGHT + 10, top + 62 + 22 * at, style, label)


def draw(rates: dict[str, list[int]], free: list[float], soft: float, hard: float) -> Iterator[str]:
    yield '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 860 410" font-family="sans-serif" font-size="13" role="img">'
    yield f"<title>A disk fills: publishes slow down and stop, while acks go on</title><style>{STYLE}</style>"
    yield '<rect width="860" height="410" rx="8" class="page"/>'
    for at in (at for at, count in enumerate(rates["refused"]) if count):
        yield f'<rect x="{x_of(at)}" y="42" width="{x_of(at + 1) - x_of(at)}" height="{PANEL}" class="hard band"/>'
    yield text(RIGHT, 28, "hard", "shaded: publishes are refused with 429", "end")
    traffic = [("publish", "published", rates["published"]), ("ack", "acked", rates["acked"])]
    yield from panel(42, "Messages a second", PUBLISH_RATE, traffic)
    levels = [("", "free", free), ("soft", "level soft", [soft] * SECONDS), ("hard", "level hard", [hard] * SECONDS)]
    yield from panel(222, "Free disk space, MiB", DISK_MIB, levels)
    yield from (text(x_of(second), 370, "dim", f"{second} s", "middle") for second in range(0, SECONDS + 1, 5))
    load = f"Publishers offer {PUBLISH_RATE} messages of {MESSAGE_KIB} KiB a second, and workers take {ACK_RATE}."
    yield text(LEFT, 396, "dim", f"{load} One run, on an ext4 of {DISK_MIB} MiB.")
    yield "</svg>\n"


def main() -> None:
    if len(sys.argv) != 3 or os.geteuid() != 0:
        sys.exit(__doc__)
    clear_environment()
    with ThreadPoolExecutor(PUBLISHERS + WORKERS) as pool, ExitStack() as stack:
        broker = start(sys.argv[1], stack)
        broker.ask("PUT", "queue/jobs", max_queue_depth=0)
        soft, hard, began = disk_mib(broker, "soft"), disk_mib(broker, "hard"), time.monotonic()
        loads = pool.map(lambda load: list(load(broker, began)), [publish] * PUBLISHERS + [work] * WORKERS)
        free = []
        for second in range(SECONDS):
            time.sleep(max(0, began + second + 0.5 - time.monotonic()))
            free.append(disk_mib(broker, "free"))
        counts = Counter(event for events in loads for event in events)
    rates = {name: [counts[name, second] for second in range(SECONDS)] for name in ("published", "refused", "acked")}
    for name, values in rates.items():
        print(f"{name}:", *values)
    assert all(rates["acked"]), "the acks stopped"
    assert 0 in rates["published"] and any(rates["refused"]), "the publishes never stopped"
    Path(sys.argv[2]).write_text("\n".join(draw(rates, free, soft, hard)))


if __name__ == "__main__":
    main()
