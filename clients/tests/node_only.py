"""What only the Node client has to deal with: any number of calls at once."""

import json

from case import Case


class Node(Case):
    def test_a_burst_of_publishes_takes_few_connections(self):
        proxy = self.proxy()
        source = f"""
            import {{ Client }} from 'plimsoll-client'
            const queue = new Client().queue({json.dumps(self.queue)})
            await Promise.all(Array.from({{ length: 200 }}, () => queue.publish('a')))
        """
        self.assertEqual(self.program(self.file(source, ".mjs")).exit_code(), 0)
        self.assertHas(self.ask("GET"), depth=200)
        self.assertLessEqual(len(proxy.peers), 64)
