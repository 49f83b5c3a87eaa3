// A program can load this package twice, by `import` and by `require`. This is what the copies share.

/** The value that the first copy gave under this name. Another shape needs another name. */
export function common<Value extends object>(name: string, value: Value): Value {
  return ((globalThis as Record<symbol, Value>)[Symbol.for(`plimsoll-client ${name}`)] ??= value)
}

/** Makes `instanceof` accept the instances of the other copy's class too. */
export function brand(type: { prototype: object }, name: string): void {
  const mark = Symbol.for(`plimsoll-client ${name}`)
  Object.defineProperty(type.prototype, mark, { value: true })
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown) {
      // Subclasses inherit this method.
      return this === type ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value)
    },
  })
}
