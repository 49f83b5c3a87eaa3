"""Publish jobs to a Plimsoll broker, and run workers."""

from ._async_client import AsyncClient, AsyncEnqueued, AsyncJob, AsyncJobQueue, AsyncQueue, AsyncSubscription, AsyncTopic
from ._client import Client, Enqueued, Job, JobQueue, Queue, Subscription, Topic
from ._cron import ScheduledJob, ScheduleOptions
from ._errors import Hold, MessagesDeleted, PlimsollError, Reject, RetryLater
from ._groups import Call
from ._hooks import Outgoing
from ._message import DeadLetter, GroupCounts, Message, current_message
from ._operations import Published
from ._options import Position, PublishOptions, QueueConfig, QueueSettings, SubscriptionSettings, TopicSettings, WorkerOptions
from ._pacer import NotReady, Pacer
from ._throttle import Limit, Throttle
from ._worker import AsyncWorker, Worker

__all__ = [
    "AsyncClient",
    "AsyncEnqueued",
    "AsyncJob",
    "AsyncJobQueue",
    "AsyncQueue",
    "AsyncSubscription",
    "AsyncTopic",
    "AsyncWorker",
    "Call",
    "Client",
    "DeadLetter",
    "Enqueued",
    "GroupCounts",
    "Hold",
    "Job",
    "JobQueue",
    "Limit",
    "Message",
    "MessagesDeleted",
    "NotReady",
    "Outgoing",
    "Pacer",
    "PlimsollError",
    "Position",
    "PublishOptions",
    "Published",
    "Queue",
    "QueueConfig",
    "QueueSettings",
    "Reject",
    "RetryLater",
    "ScheduleOptions",
    "ScheduledJob",
    "Subscription",
    "SubscriptionSettings",
    "Throttle",
    "Topic",
    "TopicSettings",
    "Worker",
    "WorkerOptions",
    "current_message",
]
