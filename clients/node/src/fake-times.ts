// When a schedule of the fake broker is due. All times are Unix milliseconds.

const DAY_MS = 86_400_000
// Within so many days each date falls on each day of the week.
const DAYS_MAX = 41 * 366
const MONTHS = 'JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC'.split(' ')
const WEEKDAYS = 'SUN MON TUE WED THU FRI SAT'.split(' ')
const NICKNAMES: Record<string, string> = {
  '@HOURLY': '0 * * * *',
  '@DAILY': '0 0 * * *',
  '@WEEKLY': '0 0 * * 0',
  '@MONTHLY': '0 0 1 * *',
  '@YEARLY': '0 0 1 1 *',
  '@ANNUALLY': '0 0 1 1 *',
}

/** The due times after this one. */
export type Times = (afterMs: number) => Generator<number>
type DayTest = (day: number, weekday: number, lastDay: number) => boolean

export function every(ms: number): Times {
  if (!(ms >= 1_000 && ms <= 365 * DAY_MS)) throw new RangeError('every_ms must be 1 second to 365 days')
  return function* (afterMs) {
    for (let atMs = (Math.floor(afterMs / ms) + 1) * ms; ; atMs += ms) yield atMs
  }
}

export function cron(source: string, timeZone: string): Times {
  const text = source.trim().toUpperCase()
  const fields = (NICKNAMES[text] ?? text).split(/\s+/).map((field) => (field === '?' || field === '0/1' ? '*' : field))
  if (fields.length === 5) fields.unshift('0')
  if (fields.length !== 6) throw new RangeError('cron needs five or six fields')
  const [seconds, minutes, hours] = [59, 59, 23].map((most, at) => values(fields[at], 0, most))
  const clock = hours.flatMap((hour) => minutes.flatMap((minute) => seconds.map((second) => ((hour * 60 + minute) * 60 + second) * 1_000)))
  const [isDue, isFixed, offset] = [dates(fields.slice(3)), !/[*/]/.test(fields.slice(0, 3).join()), offsets(timeZone)]
  return function* (afterMs) {
    for (let dayMs = (Math.floor(afterMs / DAY_MS) - 1) * DAY_MS; dayMs < afterMs + DAYS_MAX * DAY_MS; dayMs += DAY_MS) {
      if (isDue(new Date(dayMs))) for (const atMs of instants(dayMs, clock, isFixed, offset)) if (atMs > afterMs) yield (afterMs = atMs)
    }
  }
}

/** The last `count` times after `afterMs`, up to and including `untilMs`. Its work hardly grows with the time between the two. */
export function latest(times: Times, afterMs: number, untilMs: number, count: number): number[] {
  for (let spanMs = 60_000; ; spanMs *= 2) {
    const found = []
    for (const atMs of times(Math.max(untilMs - spanMs, afterMs))) {
      if (atMs > untilMs) break
      found.push(atMs)
    }
    if (found.length >= count || untilMs - spanMs <= afterMs) return found.slice(-count)
  }
}

function values(field: string, least: number, most: number): number[] {
  const found = field.split(',').flatMap((part) => {
    const [whole, first, last, step] = /^(?:\*|(\d+)(?:-(\d+))?)(?:\/([1-9]\d*))?$/.exec(part) ?? []
    const [from, to, by] = [first ?? least, last ?? (first && !step ? first : most), step ?? 1].map(Number)
    if (!whole || from < least || to > most || from > to) throw new RangeError(`${JSON.stringify(part)} in cron cannot be read`)
    return Array.from({ length: Math.floor((to - from) / by) + 1 }, (_, at) => from + at * by)
  })
  return found.sort((one, other) => one - other)
}

function dates([days, months, weekdays]: string[]): (date: Date) => boolean {
  const numbered = (field: string, names: string[], first: number) =>
    names.reduce((text, name, at) => text.replaceAll(name, String(first + at)), field)
  const inYear = values(numbered(months, MONTHS, 1), 1, 12)
  const inWeek = numbered(weekdays.replace(/^\+/, '').replaceAll('-SUN', '-7'), WEEKDAYS, 0)
  const tests = [days.split(',').map(dayOfMonth), inWeek.split(',').map(dayOfWeek)]
  const needsBoth = days === '*' || weekdays === '*' || weekdays.startsWith('+')
  return (date) => {
    const lastDay = new Date(Date.UTC(date.getUTCFullYear(), date.getUTCMonth() + 1, 0)).getUTCDate()
    const hits = tests.filter((parts) => parts.some((test) => test(date.getUTCDate(), date.getUTCDay(), lastDay)))
    return inYear.includes(date.getUTCMonth() + 1) && hits.length >= (needsBoth ? 2 : 1)
  }
}

function dayOfMonth(part: string): DayTest {
  const base = part.replace(/W$/, '')
  const listed = base === 'L' ? undefined : values(base, 1, 31)
  return (day, weekday, lastDay) => {
    const has = (one: number) => one <= lastDay && (listed ?? [lastDay]).includes(one)
    if (base === part) return has(day)
    // The nearest working day within the month.
    if (weekday === 1) return has(day) || has(day - 1) || (day === 3 && has(1))
    if (weekday === 5) return has(day) || has(day + 1) || (day === lastDay - 2 && has(lastDay))
    return weekday % 6 > 0 && has(day)
  }
}

function dayOfWeek(part: string): DayTest {
  if (/^\d+\//.test(part)) throw new RangeError('a step in the days of the week needs a range, such as MON-FRI/2')
  const [, base = part, nth, last] = /^(.+?)(?:#([1-5])|#?(L))$/.exec(part) ?? []
  const listed = values(base, 0, 7).map((weekday) => weekday % 7)
  return (day, weekday, lastDay) => listed.includes(weekday) && (!nth || Math.ceil(day / 7) === Number(nth)) && (!last || day + 7 > lastDay)
}

/** How far the zone's clocks are ahead of UTC at a time. */
function offsets(timeZone: string): (atMs: number) => number {
  const format = new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' })
  return (atMs) => {
    const [, sign, hours = 0, minutes = 0] = /GMT(.)(\d\d):(\d\d)/.exec(format.format(new Date(atMs))) ?? []
    return (sign === '+' ? 60_000 : -60_000) * (Number(hours) * 60 + Number(minutes))
  }
}

/** When the zone's clocks show these times of a day. A fixed time is due exactly once, also if the clocks skip or repeat it. */
function instants(dayMs: number, clock: number[], isFixed: boolean, offset: (atMs: number) => number): number[] {
  let [earlyMs, changeMs] = [dayMs - DAY_MS, dayMs + 2 * DAY_MS]
  const [before, after] = [offset(earlyMs), offset(changeMs)]
  if (before === after) return clock.map((ms) => dayMs + ms - before)
  while (changeMs - earlyMs > 1) {
    const middleMs = Math.floor((earlyMs + changeMs) / 2)
    if (offset(middleMs) === before) earlyMs = middleMs
    else changeMs = middleMs
  }
  const all = clock.flatMap((ms) => {
    const found = [dayMs + ms - before, dayMs + ms - after].filter((atMs, at) => (at === 0 ? atMs < changeMs : atMs >= changeMs))
    return isFixed ? (found[0] ?? changeMs) : found
  })
  return all.sort((one, other) => one - other)
}
