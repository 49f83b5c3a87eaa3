#!/usr/bin/env node
// The command `plimsoll-worker`.

import { availableParallelism } from 'node:os'
import { workerName } from '../consumer.js'
import { PlimsollError } from '../errors.js'
import { dropOtherListeners, STOP_SIGNALS, stopOnSignals } from '../signals.js'
import { Worker } from '../worker.js'
import { load, Mistake } from './application.js'
import { Children } from './children.js'
import { type Flags, HELP, readFlags } from './flags.js'
import { serveHealth } from './health.js'
import { setUpLog } from './log.js'

async function work(flags: Flags): Promise<never> {
  // Process 1 of a container would ignore a signal during the imports.
  const leave = () => process.exit(0)
  for (const name of STOP_SIGNALS) process.on(name, leave)
  const place = { cwd: process.cwd(), env: { ...process.env } }
  const { say, writeEnd } = setUpLog(flags)
  if (flags.health) await serveHealth(flags.health)
  const { plans, exit } = await load(flags)
  const where = flags.hasChildren ? `${flags.concurrency} process${flags.concurrency > 1 ? 'es' : ''}` : `concurrency ${flags.concurrency}`
  say('info', `${workerName()} works on ${plans.map(({ queue }) => `'${queue.name}'`).join(', ')} with ${where}`)
  const { log } = plans[0].queue.transport
  const children = flags.hasChildren ? new Children(flags, place, log) : undefined
  for (const plan of plans) {
    plan.elsewhere = children && ((lease, route) => children.run(plan, lease, route))
    plan.places = children?.places
    plan.onEnd = writeEnd
  }
  const worker = new Worker(plans, flags.graceMs)
  const stop = () => {
    worker.stop()
    children?.stop()
  }
  stopOnSignals(stop, log)
  dropOtherListeners()
  let code = 0
  await children?.start(() => {
    log('no worker process can start, so the worker stops')
    code = 1
    stop()
  })
  await worker.run({ signals: false, untilEmpty: flags.untilEmpty }).catch((error) => {
    code = 1
    if (error instanceof PlimsollError) report(error)
    else say('error', 'the worker has failed', error)
  })
  await children?.close()
  return exit(code)
}

function report(error: unknown): number {
  console.error('plimsoll-worker:', error instanceof Mistake || error instanceof PlimsollError ? error.message : error)
  return error instanceof Mistake ? 2 : 1
}

try {
  const flags = readFlags(process.argv.slice(2), availableParallelism())
  if (flags.help) console.log(HELP)
  else await work(flags).catch((error) => process.exit(report(error)))
} catch (error) {
  process.exitCode = report(new Mistake(`${(error as Error).message}; see --help`))
}
