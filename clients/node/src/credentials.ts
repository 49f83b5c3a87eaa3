// The token and the certificates. Their files are read again when they change.

import { X509Certificate } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { createSecureContext, type SecureContext } from 'node:tls'

/** A value that is made from files. While they are missing or half written, the last good value stays. */
function reloading<Value>(files: (string | undefined)[], load: () => Value): () => Value {
  const currentVersion = () => {
    // A pipe can be read only once.
    const stats = files.map((file) => (file ? statSync(file, { throwIfNoEntry: false }) : undefined))
    return stats.map((stat) => stat?.isFile() && `${stat.ino} ${stat.size} ${stat.ctimeMs}`).join()
  }
  let [version, value] = ['', load()]
  if (!files.some((file) => file && statSync(file).isFile())) return () => value
  return () => {
    try {
      const current = currentVersion()
      if (current !== version) [value, version] = [load(), current]
    } catch {
      // The next call tries again.
    }
    return value
  }
}

/** The value of the header, if there is a token. */
export function authorization(token?: string, tokenFile?: string): () => string | undefined {
  const file = absolute(tokenFile)
  return reloading([file], () => {
    const text = file ? using(`the token file ${tokenFile}`, () => readText(file)) : token
    if (!text && !file) return undefined
    if (!text || !/^[!-~]+$/.test(text.trim())) throw new TypeError('the token must be one word of ASCII characters')
    return `Bearer ${text.trim()}`
  })
}

export function tlsContext(caFile?: string, certFile?: string, keyFile?: string): () => SecureContext {
  if (keyFile && !certFile) throw new TypeError('keyFile needs certFile')
  const [caPath, certPath, keyPath] = [caFile, certFile, keyFile || certFile].map(absolute)
  return reloading([caPath, certPath, keyPath], () => {
    const ca = caPath && using(`the CA file ${caFile}`, () => readCertificates(caPath))
    if (!certPath || !keyPath) return createSecureContext({ ca })
    return using(`the certificate ${certFile} with the unencrypted key ${keyFile || certFile}`, () =>
      createSecureContext({ ca, cert: readCertificates(certPath), key: readText(keyPath) }),
    )
  })
}

/** UTF-8, or UTF-16 with a byte-order mark. */
function readText(path: string): string {
  const bytes = readFileSync(path)
  return new TextDecoder({ fffe: 'utf-16le', feff: 'utf-16be' }[bytes.toString('hex', 0, 2)]).decode(bytes)
}

function readCertificates(path: string): string {
  const pem = readText(path)
  // Node would silently accept a file without certificates.
  new X509Certificate(pem)
  return pem
}

function using<Value>(what: string, load: () => Value): Value {
  try {
    return load()
  } catch (cause) {
    throw new TypeError(`cannot use ${what}: ${(cause as Error).message}`, { cause })
  }
}

// JavaScript may pass a file URL.
function absolute(file?: string): string | undefined {
  return typeof file === 'string' ? (file ? resolve(file) : undefined) : file
}
