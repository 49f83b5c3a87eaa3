// Makes standard output and error synchronous. Node buffers what a pipe does not take at once, and an exit or a kill would lose that.

import { writeSync } from 'node:fs'
import { Socket } from 'node:net'

const PAUSE_MS = 1

/** A pipe also keeps each write of up to 4 KiB whole, so the lines of several processes do not mix. */
export function writeSynchronously(): void {
  // Windows does so by itself.
  if (process.platform === 'win32') return
  for (const stream of [process.stdout, process.stderr].filter((one) => one instanceof Socket)) {
    stream._writev = undefined
    stream._write = (chunk: string | Buffer, encoding, done) => {
      done(writeAll(stream.fd, typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk))
    }
  }
}

/** All processes share the pipe's blocking mode, and each start of Node turns it off. So this waits by itself. */
function writeAll(fd: number, bytes: Buffer): Error | undefined {
  for (let at = 0; at < bytes.length; ) {
    try {
      at += writeSync(fd, bytes, at)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') return error as Error
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PAUSE_MS)
    }
  }
}
