"""A service of test_topics.py, which reads the orders with default settings. SERVICE is its name. app_services.mjs is its twin."""

import os
from datetime import datetime, timedelta, timezone

from jobs import note
from plimsoll_client import Client, Message

SERVICE = os.environ["SERVICE"]
orders = Client().topic("orders")
yesterday = datetime.now(timezone.utc) - timedelta(days=1)
service = orders.subscription(SERVICE, start=yesterday) if "JOINS_LATER" in os.environ else orders.subscription(SERVICE)


@service.job
def order(number: int, text: str, replies: list[str]) -> None:
    if SERVICE in replies:
        orders.publish(SERVICE)
    note(SERVICE, number)


@service.handler
def reply(message: Message) -> None:
    note(f"{SERVICE}-hears-{message.text()}", 0)
