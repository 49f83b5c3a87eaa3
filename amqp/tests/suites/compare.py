"""compare.py RABBITMQ PLIMSOLL: judges the two folders that run.py has written."""

import re
import sys
from pathlib import Path

SHARE = 0.97
# RabbitMQ passes more than this, unless its run has gone wrong.
LEAST = {"aio-pika": 1_040, "java": 275, "amqp091": 50}
# Rows of the guide's table, and the tests that may fail for each.
DIFFERENCES = {
    "a wrong password is refused": "test_wrong_credentials plainLogin aMQPlainLogin "
    "connectionCloseAuthFailureUsername connectionCloseAuthFailurePassword",
    "a second declaration must repeat all arguments": "test_get_queue_fail",
    "an argument such as `10.0` is no whole number": "queueReDeclareSemanticNonEquivalence",
    "a consumer's `x-priority` other than 0, filters of streams, `x-message-deduplication`": "consumerPriorities",
    "an argument whose value is null is refused": "validation",
    "a global prefetch also holds back consumers without acks": "noAckObeysLimit",
    "a rejected message is dropped if no dead-letter exchange routes it": "deadLetterDeletedDLX",
    "a dead letter reaches its new queue at once": "TestDeclareArgsRejectToDeadLetterQueue deadLetterTwice requeueWithDlx",
    # They pass through a proxy that delays each answer by 20 ms.
    "`connection.close` takes a moment": "test_leak_unclosed_channel test_create_channels_during_reconnect",
}


def passed(folder, suite):
    """A test that pytest has passed may still fail as it cleans up."""
    text = Path(folder, f"{suite}.log").read_text(errors="replace")
    if suite != "aio-pika":
        return set(re.findall(r"^--- PASS: (\S+)", text, re.MULTILINE))
    good, bad = (set(re.findall(rf"^(tests/.*?) {of}", re.sub(r"0x\w+", "", text), re.MULTILINE)) for of in ("PASSED", "ERROR"))
    return good - bad


def faults(folders):
    manual = (Path(__file__).parents[3] / "docs/reference/rabbitmq.md").read_text()
    yield from (f"the manual has no row {row!r}" for row in DIFFERENCES if f"\n| {row} |" not in manual)
    listed = " ".join(DIFFERENCES.values()).split()
    for suite, least in LEAST.items():
        theirs, ours = (passed(folder, suite) for folder in folders)
        print(f"{suite}: Plimsoll passes {len(ours)}, RabbitMQ {len(theirs)}")
        if len(theirs) < least:
            yield f"{suite}: RabbitMQ should pass {least}; remove {folders[0]} to run it again"
        if len(ours) < SHARE * len(theirs):
            yield f"{suite}: less than {SHARE} of RabbitMQ's count"
        for test in sorted(theirs - ours):
            if re.split("[.:]", test.partition("[")[0])[-1] not in listed:
                yield f"{suite}: {test} fails, and that is no listed difference"


sys.exit("\n".join(faults(sys.argv[1:])) or None)
