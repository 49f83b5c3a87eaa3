"""What the tests of streams expect of Plimsoll is what RabbitMQ does."""

import rabbitmq
import test_streams
from case import Case
from testkit import until


class Streams(Case):
    def test_rabbitmq_passes_the_same_tests(self):
        self.port = rabbitmq.start(self)
        # It listens before its start is over, and counts a stream's messages only then.
        test_streams.declare(probe := self.channel(), "probe")
        self.fill(probe, "probe", 1)
        until(lambda: test_streams.declare(probe, "probe").message_count == 1, 180)
        for name, test in vars(test_streams.AsInRabbitMQ).items():
            if name.startswith("test_"):
                with self.subTest(name):
                    self.writer = self.channel()
                    self.writer.queue_delete("log")
                    test_streams.declare(self.writer, max_age="1D")
                    test(self)
