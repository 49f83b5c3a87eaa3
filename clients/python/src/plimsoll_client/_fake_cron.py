"""The due times of a cron expression, for the fake broker."""

import calendar
import itertools
import re
from collections.abc import Iterator
from datetime import date, datetime, time, timedelta, timezone
from zoneinfo import ZoneInfo

SHORT = {"@HOURLY": "0 * * * *", "@DAILY": "0 0 * * *", "@WEEKLY": "0 0 * * 0", "@MONTHLY": "0 0 1 * *", "@YEARLY": "0 0 1 1 *"}
MONTHS, WEEKDAYS = "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC", "SUN MON TUE WED THU FRI SAT"
# A fifth Monday in February can take 40 years.
GAP_DAYS_MAX = 41 * 366


def _values(field: str, low: int, high: int, names: str = "") -> set[int]:
    for number, name in enumerate(names.split(), low):
        field = field.replace(name, str(number))
    values: set[int] = set()
    for part in field.split(","):
        if not (found := re.fullmatch(r"(?:\*|(\d+)(?:-(\d+))?)(?:/(\d+))?", part)):
            raise ValueError(f"cannot read {part!r}")
        first = int(found[1] or low)
        last = int(found[2] or (high if found[3] or not found[1] else first))
        if not low <= first <= last <= high:
            raise ValueError(f"{part!r} is not within {low} to {high}")
        values.update(range(first, last + 1, int(found[3] or 1)))
    return values


class Cron:
    def __init__(self, text: str, zone: str | None) -> None:
        """Raises ValueError, or KeyError for an unknown zone."""
        fields = SHORT.get(text.strip().upper(), text).upper().replace("?", "*").replace("-SUN", "-7").split()
        if len(fields) not in (5, 6):
            raise ValueError("it needs five or six fields")
        second, minute, hour, day, month, weekday = ["0", *fields][-6:]
        self._zone = ZoneInfo(zone) if zone else timezone.utc
        self._clock = _values(hour, 0, 23), _values(minute, 0, 59), _values(second, 0, 59)
        self._is_fixed = not {"*", "/"} & set(second + minute + hour)
        self._months = _values(month, 1, 12, MONTHS)
        # -1 stands for the last one of a month.
        self._days = {one for part in day.split(",") for one in ([-1] if part == "L" else _values(part, 1, 31))}
        self._weekdays: set[tuple[int, int]] = set()
        for days, _, nth in (part.partition("#") for part in weekday.split(",")):
            weeks = {-1} if nth == "L" else _values(nth or "*", 1, 5)
            self._weekdays.update((one % 7, week) for one in _values(days, 0, 7, WEEKDAYS) for week in weeks)
        self._is_either = "*" not in (day, weekday)

    def times(self, from_ms: float, step: int) -> Iterator[int]:
        """Those after `from_ms`, or with a step of -1 those up to it, the latest first."""
        day, gap = datetime.fromtimestamp(from_ms / 1_000, self._zone).date(), 0
        while gap < GAP_DAYS_MAX and date.min.year < day.year < date.max.year:
            if self._is_due_on(day):
                gap = 0
                local = (datetime.combine(day, time(*clock), self._zone) for clock in itertools.product(*self._clock))
                times = sorted({seconds * 1_000 for one in local for seconds in self._instants(one)})
                yield from (ms for ms in times[::step] if (ms > from_ms) == (step > 0))
            day, gap = day + timedelta(step), gap + 1

    def _is_due_on(self, day: date) -> bool:
        left, weekday = calendar.monthrange(day.year, day.month)[1] - day.day, day.isoweekday() % 7
        by_day = day.day in self._days or (not left and -1 in self._days)
        by_weekday = (weekday, (day.day + 6) // 7) in self._weekdays or (left < 7 and (weekday, -1) in self._weekdays)
        return day.month in self._months and (by_day or by_weekday if self._is_either else by_day and by_weekday)

    def _instants(self, local: datetime) -> list[int]:
        first, second = int(local.timestamp()), int(local.replace(fold=1).timestamp())
        if first <= second:
            return [first] if self._is_fixed else [first, second]
        # Daylight saving leaves this time out.
        return self._instants(local.replace(second=0) + timedelta(minutes=1)) if self._is_fixed else []
