#!/usr/bin/env bash
# Holds engine and format page together: tools/reader.py was written from storage-format.md alone, so what it reads of a
# log that the engine wrote is what the page says. Compares, byte for byte and field by field,
#
#   - the golden files with what the engine's own parser finds in them (the .txt beside them),
#   - logs that the command appended with what the command reads back,
#   - the same for compressed records, with and without a dictionary, and after the loss of its copies,
#   - the records that a killed broker left in its journal, as both read them,
#   - the verdicts of both on a data directory that is good, and on one with a flipped byte.
#
#   .ci/checks/check-reader.sh PROGRAM
#
# Needs curl, and 60 MB in TMPDIR.
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM}")
cd "$ROOT"

readonly GOLDEN=tests/golden
reader() { python3 -B tools/reader.py "$@"; }

cat >"$SCRATCH/tool.py" <<'PYTHON'
"""Makes input, and compares what two programs print."""
import base64, datetime, json, os, random, re, struct, subprocess, sys, zlib

LINES, OBJECTS = 6000, 2000


def lines(path):
    """Lines of any bytes but the newline, empty ones among them. They do not compress, so they fill several segments."""
    dice = random.Random(1)
    with open(path, "wb") as out:
        for number in range(LINES):
            payload = dice.randbytes(dice.choice((0, 1, 7, 40, 300, 1500, 6000))).replace(b"\n", b"?")
            out.write(payload if number % 3 else b"%d: " % number + base64.b64encode(dice.randbytes(len(payload) * 3 // 2)))
            out.write(b"\n")


def text_or_bytes(octets):
    try:
        return octets.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(octets).decode()}


def objects(path):
    """Records with headers: none, repeated ones, no text, and bytes that are no pairs."""
    dice = random.Random(2)
    values = ["", "text", "zwölf\u0000\u2028", text_or_bytes(b"\xff\x00"), "long " * 100]
    with open(path, "w") as out:
        for number in range(OBJECTS):
            record = {}
            names = dice.sample(["type", "trace", "ключ", "n" * 255], dice.randrange(5))
            if names:
                record["headers"] = {name: dice.choice(values) for name in names}
                if number % 4 == 0:
                    record["headers"][names[0]] = [dice.choice(values) for _ in range(3)]
            elif number % 2:
                record["headers_base64"] = base64.b64encode(b"\x05no").decode()
            payload = dice.randbytes(dice.choice((0, 1, 200))) if number % 2 else b"order %d" % number
            payload = text_or_bytes(b"" if number % 5 == 0 else payload)
            if isinstance(payload, dict):
                record["payload_base64"] = payload["base64"]
            else:
                record["payload"] = payload
            out.write(json.dumps(record, ensure_ascii=number % 3 > 0) + "\n")


def jobs(path):
    """Records that resemble each other. Some have what LZ4 writes in a special way: long literals, long, far and overlapping matches."""
    dice = random.Random(3)

    def text(length):
        return base64.b64encode(dice.randbytes(length)).decode()[:length]

    with open(path, "w") as out:
        for number in range(OBJECTS):
            payload = json.dumps({"task": "shop.tasks.send_mail", "id": text(30), "to": f"{number}@example.org", "state": "waits " * 9})
            if number % 7 == 0:
                payload += text(number // 7) + text(dice.randrange(1, 9)) * (number // 7)
            if number % 500 == 250:
                payload += text(dice.choice((300, 65_000))) * 3
            headers = {"type": "order", "trace": text(dice.randrange(20))} if number % 3 else {}
            record = {"headers": {"all": payload[:2000]}, "payload": ""} if number % 11 == 5 else {"headers": headers, "payload": payload}
            out.write(json.dumps(record) + "\n")


def repeats(path):
    """Records that compress by themselves. The last one is the largest that may, and only it completes a dictionary."""
    with open(path, "w") as out:
        for headers, payload in [({}, "a" * 128), ({"type": "order " * 30}, ""), ({"n": "1"}, "zwölf " * 50), ({}, "ab" * (1 << 20))]:
            out.write(json.dumps({"headers": headers, "payload": payload}) + "\n")


def flags(*segments):
    """How many records are compressed without and with a dictionary. It goes by their lengths alone, and decodes nothing."""
    found = []
    for segment in segments:
        with open(segment, "rb") as file:
            content, at = file.read() + bytes(32), 8192
        while (fields := struct.unpack_from("<8xIHH8xH", content, at))[1]:
            payload, _, headers, its_flags = fields
            found.append(its_flags)
            at += 32 + headers + payload + 7 & ~7
    print(found.count(1), sum(one >= 0x8000 for one in found))


def rows(path):
    with open(path, encoding="utf-8") as file:
        return [json.loads(line) for line in file]


def millis(stamp):
    if isinstance(stamp, int):
        return stamp
    moment = datetime.datetime.fromisoformat(stamp.replace("Z", "+00:00"))
    return round(moment.timestamp() * 1000)


def same(command, read, appended):
    """Offset, stamp, headers and payload by both; and headers and payload as appended."""
    command, read, appended = rows(command), rows(read), rows(appended)
    assert len(command) == len(read) == len(appended) > 0, (len(command), len(read), len(appended))
    for offset, (one, two, source) in enumerate(zip(command, read, appended)):
        one["time"] = millis(one["time"])
        assert one == two, f"plimsoll {one}, reader {two}"
        assert two.pop("offset") == offset and two.pop("time") > 0
        if "headers_base64" not in source:
            source.setdefault("headers", {})
        assert two == source, f"appended {source}, read {two}"


def dumped(text):
    """Offset, and payload or its length and CRC32, of the records in a .txt."""
    found, offset = [], None
    for line in text.splitlines():
        if match := re.match(r"record at \d+: offset (\d+),", line):
            offset = int(match[1])
        elif match := re.fullmatch(r'  payload, (\d+) bytes: "(.*)"', line):
            payload = match[2].encode().decode("unicode_escape").encode("latin-1")
            assert len(payload) == int(match[1]), line
            found.append((offset, payload))
        elif match := re.fullmatch(r"  payload, (\d+) bytes, CRC32 ([0-9a-f]{8})", line):
            found.append((offset, (int(match[1]), int(match[2], 16))))
    return found


def golden(directory):
    """The reader's records of every golden file are those of the text beside it."""
    reader = [sys.executable, "-B", "tools/reader.py", "records", "--json"]
    jobs = [(name[:-4], [os.path.join(directory, name)]) for name in sorted(os.listdir(directory))
            if name.endswith(".seg")] + [("node", [os.path.join(directory, "node"), "--log", "orders"])]
    total = 0
    for name, path in jobs:
        with open(os.path.join(directory, name + ".txt"), encoding="utf-8") as file:
            text = file.read()
        expected = dumped(text)
        done = subprocess.run(reader + path, capture_output=True, text=True)
        read = []
        for row in map(json.loads, done.stdout.splitlines()):
            payload = row["payload"].encode() if "payload" in row else base64.b64decode(row["payload_base64"])
            known = expected[len(read)][1] if len(read) < len(expected) else b""
            short = (len(payload), zlib.crc32(payload)) if isinstance(known, tuple) else payload
            read.append((row["offset"], short))
        assert read == expected, f"{name}: the text has {expected}, the reader {read}"
        damaged = "verdict: damage" in text
        assert done.returncode == damaged, f"{name}: exit code {done.returncode}: {done.stderr}"
        for position in re.findall(r"verdict: damage at (\d+)", text):
            assert f" at {position}: " in done.stderr, f"{name}: {done.stderr}"
        total += len(read)
    assert len(jobs) > 10 and total > 20, (jobs, total)
    print(f"{len(jobs)} golden files, {total} records: as in the texts")


def golden_journal(data):
    """The reader's records and damage of each log, written as in the text."""
    text = ""
    for name in sorted(os.listdir(data + "/logs")):
        reader = [sys.executable, "-B", "tools/reader.py", "records", "--json"]
        done = subprocess.run(reader + [f"{data}/logs/{name}"], capture_output=True, text=True)
        read, lost = list(map(json.loads, done.stdout.splitlines())), re.findall(r"offset (\d+) is lost", done.stderr)
        assert done.returncode == len(lost), f"{name}: exit code {done.returncode}: {done.stderr}"
        text += name + "\n"
        for row in read:
            size = sum(3 + len(key) + len(value) for key, value in row["headers"].items())
            text += f'  offset {row["offset"]}, {size} bytes of headers: "{row["payload"]}"\n'
        text += "".join(f"  damage at offset {offset}\n" for offset in lost)
        for since in [row["time"] + step for row in read for step in (0, 1)]:
            later = subprocess.run(reader + [data, "--log", name, "--since", str(since)], capture_output=True).stdout
            assert list(map(json.loads, later.splitlines())) == [row for row in read if row["time"] >= since], (name, since)
    print(text, end="")


def alike(command, read):
    command = [{**row, "time": millis(row["time"])} for row in rows(command)]
    assert command == rows(read) != [], f"plimsoll {command}, reader {rows(read)}"


def damage(verify, check):
    """The one file and position that both call damaged."""
    report = rows(verify)[-1]
    findings = report["findings"] + [f for file in report["files_with_findings"] for f in file["findings"]]
    said = {(f["file"], f["position"]) for f in findings if f["outcome"] == "damaged"}
    with open(check, encoding="utf-8") as file:
        read = {(match[1], int(match[2])) for match in re.finditer(r"^damage: (.+?) at (\d+): ", file.read(), re.M)}
    assert said == read and len(read) == 1, f"plimsoll {said}, reader {read}"
    print("%s %d" % read.pop())


globals()[sys.argv[1]](*sys.argv[2:])
PYTHON
tool() { python3 -B "$SCRATCH/tool.py" "$@"; }

reader selftest "$GOLDEN"
tool golden "$GOLDEN"
tool golden_journal "$GOLDEN/journal" | diff "$GOLDEN/journal.txt" -
reader records "$GOLDEN/compressed" --log jobs --payloads 2>/dev/null | cmp "$GOLDEN/compressed.txt" -

# A recovery's mark is not a reader's business.
cp "$GOLDEN/worked.seg" "$SCRATCH/marked.seg"
printf PLIMSETL | dd of="$SCRATCH/marked.seg" bs=1 seek=512 conv=notrunc status=none
reader records "$GOLDEN/worked.seg" --json >"$SCRATCH/worked.json" 2>/dev/null
reader records "$SCRATCH/marked.seg" --json 2>/dev/null | cmp "$SCRATCH/worked.json" -

readonly DATA=$SCRATCH/data

# In two lives, so that a recovery stands between the batches.
tool lines "$SCRATCH/lines"
head -n 2000 "$SCRATCH/lines" | "$PLIMSOLL" append "$DATA" some/lines --small
tail -n +2001 "$SCRATCH/lines" | "$PLIMSOLL" append "$DATA" some/lines --small
tool objects "$SCRATCH/objects"
"$PLIMSOLL" append "$DATA" objects --ndjson <"$SCRATCH/objects"

segments=("$DATA"/logs/some/lines/*.seg)
all=("${segments[@]}" "$DATA"/logs/objects/*.seg)
((${#segments[@]} >= 3)) || fail "only ${#segments[@]} segments: nothing is in the middle"
reader records "$DATA" --log some/lines --payloads 2>/dev/null | cmp "$SCRATCH/lines" -
"$PLIMSOLL" read "$DATA" some/lines | cmp "$SCRATCH/lines" -
"$PLIMSOLL" read "$DATA" objects --json >"$SCRATCH/command.json"
reader records "$DATA" --log objects --json >"$SCRATCH/read.json" 2>/dev/null
tool same "$SCRATCH/command.json" "$SCRATCH/read.json" "$SCRATCH/objects"

reader check "$DATA" >"$SCRATCH/check" || fail "reader.py check: $(cat "$SCRATCH/check")"
"$PLIMSOLL" verify "$DATA" >/dev/null
clean=$(grep -c '^clean: ' "$SCRATCH/check")
sealed=$(grep -c '^sealed: ' "$SCRATCH/check")
((clean == 2 && sealed == ${#all[@]} - 2)) || fail "reader.py check: $(cat "$SCRATCH/check")"
echo "$(wc -l <"$SCRATCH/lines") lines in ${#segments[@]} segments, $(wc -l <"$SCRATCH/objects") objects: read back alike"

# expect CODE COMMAND…: ends where the exit code is another one.
expect() {
    local code=0
    "${@:2}" || code=$?
    ((code == $1)) || fail "${*:2}: exit code $code, expected $1"
}

# compressed LOG: both read what $SCRATCH/LOG has. Counts the records that are compressed in $alone and $with_dictionary.
readonly PACKED=$SCRATCH/packed
compressed() {
    "$PLIMSOLL" read "$PACKED" "$1" --json >"$SCRATCH/command.json"
    reader records "$PACKED" --log "$1" --json >"$SCRATCH/read.json" 2>/dev/null
    tool same "$SCRATCH/command.json" "$SCRATCH/read.json" "$SCRATCH/$1"
    read -r alone with_dictionary < <(tool flags "$PACKED/logs/$1"/*.seg)
}

# The second life goes on with the dictionary of the first.
tool jobs "$SCRATCH/jobs"
head -n 1000 "$SCRATCH/jobs" | "$PLIMSOLL" append "$PACKED" jobs --ndjson
tail -n +1001 "$SCRATCH/jobs" | "$PLIMSOLL" append "$PACKED" jobs --ndjson
tool repeats "$SCRATCH/repeats"
"$PLIMSOLL" append "$PACKED" repeats --ndjson <"$SCRATCH/repeats"
compressed repeats
((alone == 4 && with_dictionary == 0)) || fail "repeats: $alone records are compressed alone, $with_dictionary with a dictionary"
compressed jobs
((with_dictionary >= 1000)) || fail "jobs: only $with_dictionary records are compressed with a dictionary"
reader check "$PACKED" >"$SCRATCH/check" || fail "reader.py check: $(<"$SCRATCH/check")"
"$PLIMSOLL" verify "$PACKED" >/dev/null
echo "4 records compressed alone, $with_dictionary with a dictionary: read back alike"

# Either copy of the dictionary is enough. Without both, its records are damaged.
packed=("$PACKED"/logs/jobs/*.seg)
cp "${packed[-1]}" "$SCRATCH/whole.seg"
spoil() { printf '\xff\xff' | dd of="${packed[-1]}" bs=1 seek=$(($1 + 100)) conv=notrunc status=none; }
for copy in 2048 6144; do
    spoil "$copy"
    # The reader comes first, because the command may restore the copy.
    reader records "$PACKED" --log jobs --json 2>/dev/null | cmp "$SCRATCH/read.json" -
    "$PLIMSOLL" read "$PACKED" jobs --json | cmp "$SCRATCH/command.json" -
    cp "$SCRATCH/whole.seg" "${packed[-1]}"
done
spoil 2048
spoil 6144
expect 1 reader check "$PACKED" >"$SCRATCH/check"
expect 1 "$PLIMSOLL" verify "$PACKED" --json >"$SCRATCH/verify" 2>/dev/null
lost=$(tool damage "$SCRATCH/verify" "$SCRATCH/check")
echo "one copy of a dictionary is enough; without both, both say damage at byte ${lost##* }"

# An unfinished cut or reset: the last file of a log has the special name, and a later one is still there.
for kind in cut reset; do
    data=$SCRATCH/$kind log=$SCRATCH/$kind/logs/a
    seq 3 | "$PLIMSOLL" append "$data" a >/dev/null
    "$PLIMSOLL" truncate "$data" a --keep-size 1B >/dev/null
    cp "$log/00000000000000000003.seg" "$SCRATCH/empty"
    seq 4 9 | "$PLIMSOLL" append "$data" a >/dev/null
    mv "$SCRATCH/empty" "$log/00000000000000000003.$kind"
    touch "$log/.DS_Store"
    if [[ $kind == cut ]]; then seq 3; fi >"$SCRATCH/kept"
    reader check "$data" >/dev/null
    reader records "$data" --log a --payloads 2>/dev/null | cmp "$SCRATCH/kept" -
    "$PLIMSOLL" read "$data" a | cmp "$SCRATCH/kept" -
done

expect 1 reader check "$GOLDEN/journal" >"$SCRATCH/check"
[[ $(grep -c '^damage: ' "$SCRATCH/check") == 2 ]] || fail "expected a damaged entry and its lost record: $(<"$SCRATCH/check")"

# A killed broker leaves its newest records in the journal, unless they were written out just before.
for round in 1 2 3 4 5; do
    data=$SCRATCH/broker-$round
    serve "$PLIMSOLL" --data "$data"
    curl --fail --no-progress-meter --parallel -X PUT "$url/api/v1/queue/q[1-16]" >/dev/null
    # The part behind # is not sent: it repeats each URL.
    curl --fail --no-progress-meter --parallel -H 'Content-Type: text/plain' -d hello \
        "$url/api/v1/queue/q[1-16]/messages#[1-10]" >/dev/null
    stop KILL 2>/dev/null || true
    reader check "$data" >"$SCRATCH/check" || fail "reader.py check: $(<"$SCRATCH/check")"
    mapfile -t logs < <(sed -n "s|^journal: $data/logs/\(.*\): .* only in the journal$|\1|p" "$SCRATCH/check")
    ((${#logs[@]} < 4)) || break
done
((${#logs[@]} >= 4)) || fail "too few logs have records in the journal: $(<"$SCRATCH/check")"
! grep '^foreign: ' "$SCRATCH/check" || fail "reader.py check does not know all of the directory"
for log in "${logs[@]:0:2}" "${logs[@]: -2}"; do
    # The reader comes first, because the command recovers the log: its files then have the records.
    reader records "$data" --log "$log" --json >"$SCRATCH/read.json" 2>/dev/null
    "$PLIMSOLL" read "$data" "$log" --json --unconfirmed >"$SCRATCH/command.json"
    tool alike "$SCRATCH/command.json" "$SCRATCH/read.json"
done
echo "4 of ${#logs[@]} logs with records in the journal: read back alike"

# One flipped bit in the middle of a segment that is sealed.
readonly VICTIM=${segments[1]}
middle=$(($(stat -c %s "$VICTIM") / 2))
byte=$(od -An -tu1 -j "$middle" -N 1 "$VICTIM")
printf "$(printf '\\x%02x' $((byte ^ 1)))" | dd of="$VICTIM" bs=1 seek="$middle" conv=notrunc status=none
expect 1 "$PLIMSOLL" verify "$DATA" --json >"$SCRATCH/verify" 2>/dev/null
expect 1 reader check "$DATA" >"$SCRATCH/check"
read -r file position < <(tool damage "$SCRATCH/verify" "$SCRATCH/check")
[[ $file == "$VICTIM" ]] || fail "damage in $file, expected $VICTIM"
# It is told where the record begins, and that is at most a record before.
((8192 <= position && position <= middle && middle < position + 13000)) || fail "damage at $position, flipped $middle"
# What stands before the damage is still read, and by both the same.
expect 1 "$PLIMSOLL" read "$DATA" some/lines >"$SCRATCH/command" 2>/dev/null
expect 1 reader records "$DATA" --log some/lines --payloads >"$SCRATCH/read" 2>/dev/null
cmp "$SCRATCH/command" "$SCRATCH/read"
[[ -s $SCRATCH/read ]]
head -c "$(stat -c %s "$SCRATCH/read")" "$SCRATCH/lines" | cmp - "$SCRATCH/read"
echo "a flipped bit at byte $middle of ${file##*/}: both say damage at byte $position"
