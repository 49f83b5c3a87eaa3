"""An orderly stop costs no job its attempt, if its worker settles it in time."""

from case import Case, drain, pump


class Stop(Case):
    def test_a_busy_worker_settles_its_last_deliveries(self):
        worker, done = self.channel(), []
        worker.queue_declare("a", durable=True, arguments={"x-delivery-limit": 0})
        self.fill(worker, "a", 30)

        def work(_, got, __, body):
            if not done:
                self.broker.program.process.terminate()
            # The job's own duration.
            worker.connection.sleep(0.05)
            done.append(body)
            worker.basic_ack(got.delivery_tag)

        worker.basic_qos(prefetch_count=3)
        worker.basic_consume("a", work)
        with self.refused(320):
            pump(worker, lambda: False)
        self.assertEqual(self.broker.program.exit_code(), 0)
        self.broker.program.close()
        self.broker.start()
        self.assertEqual(done + drain(self.channel(), "a"), [b"%d" % nth for nth in range(30)])
