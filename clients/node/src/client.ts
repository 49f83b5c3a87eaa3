// The entry point: a broker and its queues.

import { authorization, tlsContext } from './credentials.js'
import { refuseUnknown } from './errors.js'
import { checkHooks, type EnqueueHook, type FailureHook, type JobHook, type WorkerHook } from './hooks.js'
import { DEFAULTS, JobQueue, type JobQueueOptions, planOf } from './jobs.js'
import { Operations, Shared } from './operations.js'
import type { TopicSettings } from './options.js'
import { Queue } from './queue.js'
import { Topic } from './topic.js'
import { type Log, Transport } from './transport.js'
import { parseUrls } from './urls.js'
import { requestFields, timeLimit } from './values.js'
import { warn } from './warn.js'
import { Worker, type WorkerOptions } from './worker.js'

/** Files are read again when they change. */
export interface ClientOptions {
  /** PLIMSOLL_URL by default, or else http://127.0.0.1:7272. For a cluster, up to 64 URLs with commas between them. */
  url?: string
  /** PLIMSOLL_TOKEN by default. */
  token?: string
  /** A file with the token, in place of `token`. */
  tokenFile?: string
  /** PEM certificates that replace Node's roots; PLIMSOLL_CA_FILE by default. */
  caFile?: string
  /** A PEM certificate for a broker that asks for one. */
  certFile?: string
  /** Its unencrypted key, if that is not in `certFile`. */
  keyFile?: string
  /**
   * How long a failed request is repeated; 30,000 by default. 0 means a single try. Unless you set it, a job waits for room without a
   * limit, and other callers wait only 5 s in an outage.
   */
  timeoutMs?: number
  /** Gets warnings about retries, failed handlers and lost leases. They go to standard error by default. */
  log?: Log
  /** Functions that run around each publish, the first one outermost. */
  aroundEnqueue?: EnqueueHook[]
  /** Functions that run around each handler, the first one outermost. */
  aroundJob?: JobHook[]
  /** Functions that each process which runs jobs calls before its first job. */
  onWorkerStart?: WorkerHook[]
  /** Functions that it calls after its last job. */
  onWorkerStop?: WorkerHook[]
  /** Functions that run when a job has failed and is not retried again, also after a timeout or the crash of a child process. */
  onFinalFailure?: FailureHook[]
}

/** One broker or cluster. Its idle connections do not keep the process alive. */
export class Client {
  /** The hooks in use. More may be added. */
  readonly aroundEnqueue: EnqueueHook[]
  readonly aroundJob: JobHook[]
  readonly onWorkerStart: WorkerHook[]
  readonly onWorkerStop: WorkerHook[]
  readonly onFinalFailure: FailureHook[]
  readonly #shared: Shared

  constructor(options: ClientOptions = {}) {
    if (typeof options !== 'object' || options instanceof URL) throw new TypeError('use new Client({ url })')
    const {
      url = process.env.PLIMSOLL_URL?.trim() || 'http://127.0.0.1:7272',
      token = process.env.PLIMSOLL_TOKEN,
      tokenFile,
      caFile = process.env.PLIMSOLL_CA_FILE?.replace(/[\r\n]+$/, ''),
      certFile,
      keyFile,
      timeoutMs = 30_000,
      log = warn,
      aroundEnqueue = [],
      aroundJob = [],
      onWorkerStart = [],
      onWorkerStop = [],
      onFinalFailure = [],
      ...unknown
    } = options
    refuseUnknown(unknown)
    if (options.token && tokenFile) throw new TypeError('give either token or tokenFile')
    // JavaScript may pass a URL object.
    const urls = parseUrls(String(url))
    const tls = urls.some(({ protocol }) => protocol === 'https:') ? tlsContext(caFile, certFile, keyFile) : undefined
    this.aroundEnqueue = checkHooks(aroundEnqueue, 'aroundEnqueue')
    this.aroundJob = checkHooks(aroundJob, 'aroundJob')
    this.onWorkerStart = checkHooks(onWorkerStart, 'onWorkerStart')
    this.onWorkerStop = checkHooks(onWorkerStop, 'onWorkerStop')
    this.onFinalFailure = checkHooks(onFinalFailure, 'onFinalFailure')
    const transport = new Transport(urls, authorization(token, tokenFile), tls, log)
    this.#shared = new Shared(transport, timeLimit(timeoutMs, 'the timeout'), this, options.timeoutMs !== undefined)
  }

  /** Returns the queue with this name, without a request. */
  queue(name: string): Queue {
    return new Queue(new Operations(this.#shared, name))
  }

  /** Returns a queue for named jobs, without a request. Its first use creates it, with back-off, results and these settings. */
  jobQueue(name: string, { throttles, ...settings }: JobQueueOptions = {}): JobQueue {
    return new JobQueue(new Operations(this.#shared, name, DEFAULTS, requestFields(settings)), throttles)
  }

  /** Returns a topic, without a request. Its first use creates it, with these settings. */
  topic(name: string, settings: TopicSettings = {}): Topic {
    return new Topic(this.#shared, name, settings)
  }

  /** Returns a worker for all jobs of these queues. `Worker.run` starts it. */
  worker(queues: JobQueue[], options: WorkerOptions = {}): Worker {
    const areJobQueues = Array.isArray(queues) && queues.length > 0 && queues.every((queue) => queue instanceof JobQueue)
    if (!areJobQueues || new Set(queues.map(({ name }) => name)).size < queues.length) {
      throw new TypeError('a worker needs an array of one or more job queues, each of them once')
    }
    return new Worker(queues.map((queue) => planOf(queue, options)), options.graceMs)
  }

  /** Waits for the publishes in progress, and closes the idle connections. */
  close(): Promise<void> {
    return this.#shared.close()
  }
}
