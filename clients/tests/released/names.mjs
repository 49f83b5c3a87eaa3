// `names.mjs TOOLS PACKAGE [LIST]` is the twin of names.py, for the declarations of the Node client. TOOLS is a node_modules with TypeScript.
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

const [tools, client, list] = process.argv.slice(2)
const ts = createRequire(import.meta.url)(`${tools}/typescript`)
// Only the client calls their constructors, and it exports them as types.
const isTypeOnly = (symbol) => symbol.declarations.some(ts.isTypeOnlyImportOrExportDeclaration)
const entries = ['index', 'testing']
const file = (entry) => `${client}/dist/${entry}.d.ts`
const options = { strict: true, module: ts.ModuleKind.NodeNext, lib: ['lib.es2022.d.ts'], typeRoots: [`${tools}/@types`], types: ['node'] }
const program = ts.createProgram(entries.map(file), options)
const checker = program.getTypeChecker()
const isOwn = (symbol) => symbol.declarations?.some((one) => one.getSourceFile().fileName.startsWith(`${client}/dist/`))
const resolved = (symbol) => (symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol)
const exported = entries.flatMap((entry) =>
  checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file(entry)))).map((symbol) => [entry, symbol]),
)
const named = new Set(exported.map(([, symbol]) => resolved(symbol)))

/** An exported type is listed once, and stands by its name elsewhere. */
function* facts(type, path) {
  const isNamed = path && named.has(type.aliasSymbol ?? type.symbol)
  const members = isNamed ? [] : type.getProperties().filter((one) => isOwn(one) && !one.name.startsWith('#'))
  const signatures = isNamed ? [] : [...type.getCallSignatures(), ...type.getConstructSignatures()]
  if (!isNamed && type.isUnionOrIntersection()) {
    for (const part of type.types) yield* facts(part, path)
  } else if (members.length || signatures.length) {
    for (const member of members) yield* facts(checker.getTypeOfSymbol(member), `${path}.${member.name}`)
    for (const signature of signatures) {
      yield `${path}(required):${signature.minArgumentCount}`
      for (const [at, parameter] of signature.parameters.entries()) yield* facts(checker.getTypeOfSymbol(parameter), `${path}(${at})`)
      yield* facts(signature.getReturnType(), `${path}()`)
    }
  } else {
    yield `${path}:${checker.typeToString(type, undefined, ts.TypeFormatFlags.NoTruncation).replaceAll(' ', '')}`
  }
}

const today = new Map()
for (const [entry, symbol] of exported) {
  const value = isTypeOnly(symbol) ? [] : facts(checker.getTypeOfSymbol(resolved(symbol)), '')
  today.set(`${entry}.${symbol.name}`, new Set([...value, ...facts(checker.getDeclaredTypeOfSymbol(resolved(symbol)), '')]))
}
if (list) {
  for (const [path, ...released] of readFileSync(list, 'utf8').split('\n').map((line) => line.split(' '))) {
    for (const fact of released.filter((one) => !today.get(path)?.has(one))) {
      console.error(`FAIL: ${path} has lost ${fact}`)
      process.exitCode = 1
    }
  }
} else {
  for (const [path, found] of today) console.log(path, ...found)
}
