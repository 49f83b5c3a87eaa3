"""The same for Dramatiq."""

import os

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

dramatiq.set_broker(RabbitmqBroker(url=os.environ["BROKER_URL"], confirm_delivery=True))


@dramatiq.actor(max_retries=1, min_backoff=50, max_backoff=100)
def note(text):
    with open(os.environ["DONE"], "a") as done:
        print(text, file=done)
    if text == "fails":
        raise ValueError(text)
