"""Deliveries and dead letters that must outlast what happens around them, on three nodes."""

import time

import test_consumers
import test_losses
from case import LONG, Cluster
from testkit import NDJSON, until


class Held(Cluster):
    test_a_stall_of_all_nodes = test_consumers.Consumers.test_a_delivery_is_held_through_a_stall_of_the_broker
    test_declarations_beside_expiry = test_losses.Deletion.test_a_queue_that_is_declared_as_it_expires_exists
    test_dead_letters_before_deletion = test_losses.Deletion.test_dead_letters_leave_before_their_queue_is_deleted
    test_a_cycle_of_full_queues = test_losses.Order.test_workers_that_feed_each_others_full_queues_go_on
    test_a_worker_of_a_full_queue = test_losses.Order.test_a_job_is_finished_only_when_its_successors_are_in_its_full_queue
    test_a_worker_whose_acks_are_not_read = test_losses.Order.test_a_worker_of_a_full_queue_may_publish_more_than_is_read_before_its_ack
    test_a_worker_of_a_queue_in_memory = test_losses.Order.test_a_worker_feeds_its_own_queue_in_memory_when_that_has_its_share

    def stall(self, seconds):
        for node in self.nodes:
            node.program.pause()
        time.sleep(seconds)
        for node in self.nodes:
            node.program.resume()

    def test_a_consumer_holds_more_than_the_largest_max_in_flight(self):
        channel, got = self.channel("a"), []
        for _ in range(101):
            self.broker.send("POST /api/v1/queue/a/messages", b'{"payload":""}\n' * 1_000, NDJSON).expect_success()
        channel.basic_consume("a", lambda *_: got.append(None))
        until(lambda: channel.connection.sleep(0.5) or len(got) == 101_000, LONG)
