"""The topics and subscriptions of the fake broker. A topic keeps all its messages."""

import math
from datetime import datetime

from ._fake_queue import FakeQueue, Fields, Refusal, Stored


def _completed(defaults: Fields, *changes: Fields | None) -> Fields:
    merged = {name: value for change in changes for name, value in (change or {}).items()}
    return defaults | {name: value for name, value in merged.items() if value is not None}


class FakeTopic(FakeQueue):
    def __init__(self, name: str, settings: Fields) -> None:
        super().__init__(name, settings)
        self.settings = self.completed(self.settings)
        self.subscriptions: list[FakeSubscription] = []

    def completed(self, asked: Fields) -> Fields:
        defaults = {"retention_ms": 604_800_000, "retention_bytes": 0, "when_disk_low": "keep"}
        return {**asked, "topic": _completed(defaults, self.settings["topic"], asked.get("topic"))}

    def publish(self, line: Fields) -> Fields:
        if line.get("priority", 4) != 4 or any(map(line.get, ("delay_ms", "ttl_ms", "fairness_key"))):
            raise Refusal(400, "INVALID_REQUEST", "a message of a topic cannot have a priority, a delay, a time to live or a fairness key")
        if (result := super().publish(line))["status"] == 201:
            for subscription in self.subscriptions:
                subscription.add([self._all[result["id"]]])
        return result

    def receive(self, most: int, lease_ms: int | None) -> list[Fields]:
        raise Refusal(400, "INVALID_REQUEST", "receive from a subscription, not from its topic")

    def since(self, position: str) -> list[Stored]:
        if position == "latest":
            return []
        if position == "earliest" or position.isdecimal():
            return [one for one in self._all.values() if position == "earliest" or int(one.id) >= int(position)]
        try:
            unix_ms = int(datetime.fromisoformat(position.replace("Z", "+00:00")).timestamp() * 1_000)
        except ValueError:
            raise Refusal(400, "INVALID_REQUEST", f"expected earliest, latest, an id or a time, not {position!r}") from None
        return [one for one in self._all.values() if one.fields["published_ms"] >= unix_ms]

    def read(self, position: str, most: int) -> Fields:
        messages: list[Fields] = [{"id": one.id, **one.fields} for one in self.since(position)[:most]]
        return {"messages": messages, "next": str(int(messages[-1]["id"] if messages else len(self._all)) + 1)}

    def status(self) -> Fields:
        shown = super().status()
        figures = {"topic": {"messages": len(self._all), "first_id": "1"}, "subscriptions": [one.status() for one in self.subscriptions]}
        return {**shown, "messages": dict.fromkeys(shown["messages"], 0), "depth": 0, **figures}


class FakeSubscription(FakeQueue):
    def __init__(self, name: str, settings: Fields, topic: FakeQueue | None) -> None:
        if not isinstance(topic, FakeTopic):
            raise Refusal(400, "INVALID_REQUEST", "subscription.topic: there is no such topic")
        super().__init__(name, settings)
        self.topic, self._start = topic, settings["subscription"].get("start", "earliest")
        self.settings = self.completed(self.settings)
        self.add(topic.since(self._start))
        topic.subscriptions.append(self)

    def completed(self, asked: Fields) -> Fields:
        inner = _completed({"when_behind": "hold"}, self.settings["subscription"], asked.get("subscription"))
        return {**asked, "subscription": {**inner, "start": self._start}}

    def add(self, messages: list[Stored]) -> None:
        for one in messages:
            self._open.pop(one.id, None)
            self._all[one.id] = self._open[one.id] = Stored(one.id, one.fields, -math.inf)
        self._totals["published"] += len(messages)

    def publish(self, line: Fields) -> Fields:
        raise Refusal(400, "INVALID_REQUEST", f"a subscription gets messages only from its topic; publish to {self.topic.name!r}")

    def replay(self, position: str) -> int:
        messages = self.topic.since(position)
        if not self.is_paused or self._in_state("in_flight"):
            raise Refusal(409, "SUBSCRIPTION_ACTIVE", "a replay needs a paused subscription with nothing in flight")
        self.add(messages)
        return len(messages)

    def status(self) -> Fields:
        return {**super().status(), "subscription": {"topic": self.topic.name, "missed": 0, "missed_ms": None}}
