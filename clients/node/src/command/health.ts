// The liveness check of the worker command.

import { once } from 'node:events'
import { createServer } from 'node:http'

/** It answers on the event loop that also extends the leases, and never asks the broker: a restart would not end an outage. */
export async function serveHealth(address: { host: string; port: number }): Promise<void> {
  const server = createServer(({ url }, response) => response.writeHead(url === '/healthz' ? 200 : 404).end())
  await once(server.listen(address).unref(), 'listening')
}
