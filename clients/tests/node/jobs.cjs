// The module that node_workers.py gives to plimsoll-worker.
/* eslint-disable @typescript-eslint/no-require-imports */

const { AsyncLocalStorage } = require('node:async_hooks')
const { execSync, spawn } = require('node:child_process')
const { once } = require('node:events')
const { existsSync, writeSync } = require('node:fs')
const { Client, Reject } = require('plimsoll-client')

if (process.send && !existsSync(process.env.NEEDED)) throw new Error('a file is missing')
process.send?.('ready')
const exitAtSignal = () => process.once('SIGTERM', () => process.exit(9))
exitAtSignal()
setInterval(() => {}, 60_000)

const tenant = new AsyncLocalStorage()
const emit = (event) => writeSync(1, `${JSON.stringify({ pid: process.pid, ...event })}\n`)
const jobs = new Client({ aroundJob: [async (_, next) => [await next(), 'hooked']] }).jobQueue(process.env.QUEUE)

function block() {
  emit({ helper: spawn('sleep', ['600']).pid })
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
}

jobs.job('block', block)
jobs.job('late', block, { timeoutMs: 2_000 })
jobs.job('crash', () => process.kill(process.pid, 'SIGKILL'))
jobs.job('stray', () => new Promise(() => setImmediate(() => JSON.parse('{'))))
jobs.job('reject', () => Promise.reject(new Reject('no')))
jobs.job('polite', async (_, { stopping }) => {
  exitAtSignal()
  emit({})
  await once(stopping, 'abort')
  return 'done'
})
function scatter(_, { leaseLost }) {
  const orphan = Number(execSync('set -m; sleep 600 >&- 2>&- & echo $!', { shell: 'bash' }))
  emit({ orphan, detached: spawn('sleep', ['600'], { detached: true }).pid })
  return once(leaseLost, 'abort')
}
jobs.job('scatter', scatter)
jobs.job('scatter late', scatter, { timeoutMs: 2_000 })
jobs.job('leave rejection', () => void once(process, 'next').then(() => JSON.parse('{')))
jobs.job('leave exception', () => void once(process, 'next').then(() => setImmediate(() => JSON.parse('{'))))
jobs.job('next', async () => {
  const hasMetIt = process.emit('next')
  for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate)
  return hasMetIt
})
jobs.job('convert', async () => {
  const program = spawn('sleep', ['600'])
  emit({ program: program.pid })
  throw new Error(`the program ended: ${await once(program, 'exit')}`)
})
jobs.job('convert at once', () => execSync(`echo '{"pid":'$PPID',"program":'$$'}'; exec sleep 600`, { stdio: 'inherit' }))
const leaked = []
jobs.job('leak', () => emit({ leaks: leaked.push(Buffer.alloc(150 << 20, 1)) }))
function chatter() {
  for (let row = 0; row < 2_000; row++) console.log(`row ${row} `.padEnd(200, '.'))
}
jobs.job('chatter', chatter)
jobs.job('chatter and crash', () => (chatter(), process.kill(process.pid, 'SIGKILL')))
jobs.job('tenant', () => {
  emit({ tenant: tenant.getStore() })
  tenant.enterWith('acme')
})

exports.onWorkerExit = () => emit({ exit: true })
