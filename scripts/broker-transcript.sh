#!/usr/bin/env bash
# Runs docs/guides: for each page it starts a broker in an empty directory and on a port of its own, runs every command, and
# compares what it says with the page. What differs from run to run (receipts, times, sizes, rates) is left out of the
# comparison. Ends the broker with SIGTERM, and fails if that is not clean.
#
#   scripts/broker-transcript.sh PROGRAM            checks the pages
#   scripts/broker-transcript.sh PROGRAM --write    writes them anew, with what the commands say now
#
# A block `console` has commands and their output; `^C` ends a command that has said the lines before it. A block with a file name
# behind its language is saved as that file, or must equal the repository's file at that path. A block `sh` starts the broker.
#
# EXAMPLES names the folder of built examples, if that is not beside the program.
# Needs curl with HTTP/2, wrk, python3, and once PyPI for httpx and Celery.
source "$(dirname "${BASH_SOURCE[0]}")/../tools/testkit/shell/testkit.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [--write]}")
EXAMPLES=$(realpath -e "${EXAMPLES:-${PLIMSOLL%/*}/examples}") || fail "run cargo build --workspace --examples, or set EXAMPLES"
cd "$ROOT"

[[ ${2:---write} == --write ]] || fail "usage: $0 PROGRAM [--write]"
mode=${2:+write}

for tool in curl wrk python3; do
    command -v "$tool" >/dev/null || fail "$tool is missing: .ci/checks/install-packages.sh installs it"
done
[[ $(curl --version) == *HTTP2* ]] || fail "this curl has no HTTP/2"
python_tools

cat >"$SCRATCH/page.py" <<'PYTHON'
"""commands PAGE URL: a shell script with all commands, and the files that they use. answers PAGE OUTPUT URL MODE: the rest."""

import difflib
import os
import re
import sys

SHOWN = "http://127.0.0.1:7272"
# Stands alone on a line before what a command says.
MARK = "\x1e"
INTERRUPT = """interrupt() {
    : >said
    "${@:2}" >>said 2>&1 &
    while (($(wc -l <said) < $1)) && kill -0 $! 2>/dev/null; do sleep 0.05; done
    kill -TERM $!
    wait $!
    local code=$?
    head -n "$1" said
    echo '^C'
    ((code == 0 || code == 143))
}"""


def blocks(text):
    """The page's parts: (how the block is called, its lines), or (None, lines) for what stands between blocks."""
    name, lines = None, []
    for line in text.splitlines():
        if name is None and line.startswith("```"):
            yield None, lines
            name, lines = line[3:], []
        elif name is not None and line == "```":
            yield name, lines
            name, lines = None, []
        else:
            lines.append(line)
    assert name is None, "a block does not end"
    yield None, lines


def entries(lines):
    """The commands of a console, each as (its lines, what it says)."""
    found = []
    for line in lines:
        if line.startswith("$ "):
            found.append(([line], []))
        elif line.startswith("> ") and found and not found[-1][1]:
            found[-1][0].append(line)
        else:
            assert found, f"says something before its first command: {line}"
            found[-1][1].append(line)
    return found


# What differs from run to run. Everything else must be the same, byte for byte.
VARIES = [
    (r'("receipt":")[^"]+', r"\1…"),
    (r'("request_id":"|x-request-id: )[0-9a-f]+-[0-9a-f]+', r"\1…"),
    (r"(date: ).*", r"\1…"),
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "…"),
    (r"((?:content-length|retry-after): )\d+", r"\1…"),
    (r'("(?:(?:published|first_delivered|died|since|idle|ends_in|retry_after|at|kept)_ms|free|threshold|bytes_on_disk)":)\d+', r"\1…"),
    (r"\d+(\.\d+)? ([KMGT]i)?B\b", "… B"),
    (r"\d+ of \d+ inodes", "… of … inodes"),
    (r"(try again in )\d+ ms", r"\1… ms"),
    # wrk
    (r"^( +(?:Latency|Req/Sec)) .*", r"\1 …"),
    (r"^  \d+ requests in .*", "  … requests in …"),
    (r"^((?:Requests|Transfer)/sec:).*", r"\1 …"),
]


# The reference has every setting: here they would only be long, and change with each new one.
SETTINGS = re.compile(r'"settings":\{(?:[^{}]|\{[^{}]*\})*\}')


def shortened(line):
    return SETTINGS.sub('"settings":{…}', line.rstrip())


def masked(lines):
    for pattern, replacement in VARIES:
        lines = [re.sub(pattern, replacement, line) for line in lines]
    return lines


def options(page):
    found = re.findall(r"^```sh\nplimsoll serve(.*)\n```", open(page, encoding="utf-8").read(), re.M)
    print(*(line.replace("--amqp", "--amqp 127.0.0.1:0") for line in found))


def files(page, url):
    for name, lines in blocks(open(page, encoding="utf-8").read()):
        if name is None:
            continue
        language, _, file = name.partition(" ")
        if "/" in file:
            with open(os.path.join(os.environ["ROOT"], file), encoding="utf-8") as there:
                assert [line for line in there.read().splitlines() if "#[allow(clippy" not in line] == lines, f"the page differs from {file}"
        elif file:
            assert re.fullmatch(r"[a-z_]+\.[a-z]+", file), file
            with open(file, "w", encoding="utf-8") as out:
                out.write("\n".join(lines).replace(SHOWN, url).replace("127.0.0.1:5672", os.environ["AMQP"]) + "\n")
        else:
            starts = language == "sh" and len(lines) == 1 and lines[0].startswith("plimsoll serve")
            assert starts or language == "console", f"nothing runs the block {lines[0]}"


def commands(page, url):
    files(page, url)
    print(INTERRUPT)
    for name, lines in blocks(open(page, encoding="utf-8").read()):
        if name == "console":
            for command, expected in entries(lines):
                text = "\n".join(line[2:] for line in command).replace(SHOWN, url)
                text = re.sub(r"^cargo run .* --example ", '"$EXAMPLES"/', text)
                if expected[-1:] == ["^C"]:
                    text = f"interrupt {len(expected) - 1} {text}"
                print(f"printf '\\036\\n'\n{text}\nsaid=$?; [ $said = 0 ] || echo \"exit code $said\"")


def answers(page, output, url, mode):
    old = open(page, encoding="utf-8").read()
    said = open(output, encoding="utf-8").read().replace(url, SHOWN)
    said = [part.splitlines() for part in said.replace("\r", "").split(MARK + "\n")[1:]]
    wrong = count = 0
    new = []
    for name, lines in blocks(old):
        if name is not None:
            new.append("```" + name)
        if name == "console":
            for command, expected in entries(lines):
                assert count < len(said), f"was not run: {command[0]}"
                # An empty line at the end is a client's, and is not shown.
                now = "\n".join(said[count]).rstrip("\n").split("\n")
                now = [] if now == [""] else [shortened(line) for line in now]
                count += 1
                if masked(now) != masked(expected):
                    wrong += 1
                    if mode == "check":
                        print(*command, sep="\n")
                        diff = difflib.unified_diff(masked(expected), masked(now), "the page", "now", lineterm="", n=1)
                        print(*diff, sep="\n")
                new += command + now
        else:
            new += lines
        if name is not None:
            new.append("```")
    assert count == len(said) and count > 0, f"{count} commands, {len(said)} answers"
    if mode == "write":
        with open(page, "w", encoding="utf-8") as out:
            out.write("\n".join(new) + "\n")
        print(f"{count} commands, {wrong} with other answers than before")
    else:
        print(f"{count} commands: {wrong} differ" if wrong else f"{count} commands: all as on the page")
        sys.exit(wrong > 0)


globals()[sys.argv[1]](*sys.argv[2:])
PYTHON

mkdir "$SCRATCH/bin"
ln -s "$PLIMSOLL" "$SCRATCH/bin/plimsoll"
export ROOT EXAMPLES AMQP=none PYTHONPATH=$ROOT/clients/python/src PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1

# The engine's guide has only Rust, which runs as doctests.
for page in "$ROOT"/docs/guides/*.md; do
    if [[ $page == */engine.md ]] || ! grep -q '^```' "$page"; then continue; fi
    printf '%s: ' "${page##*/}"
    mkdir "$SCRATCH/${page##*/}"
    cd "$SCRATCH/${page##*/}"
    cp "$ROOT/examples/workers/worker.py" .
    # The broker may need a file of the page, before its URL is known.
    python3 -B ../page.py files "$page" http://127.0.0.1:7272
    # shellcheck disable=SC2046 # The options are words without blanks.
    serve "$PLIMSOLL" $(python3 -B ../page.py options "$page")
    [[ ! $greeting =~ amqp://([0-9.:]+) ]] || AMQP=${BASH_REMATCH[1]}
    level=$(curl -fsS "$url/api/v1/node" | sed -n 's/.*"stopping":[a-z]*,"level":"\([a-z]*\)".*/\1/p')
    [[ $level == ok ]] || fail "level ${level:-?} for $SCRATCH: the page begins at level ok; set TMPDIR to a disk with space"

    python3 -B ../page.py commands "$page" "$url" >commands.sh
    PLIMSOLL_URL=$url PATH=$SCRATCH/bin:$PYTHON_TOOLS:$PATH timeout --kill-after=5 120 bash commands.sh </dev/null >output 2>&1 ||
        fail "the commands did not end: $(tail -n 20 output)"

    stop TERM
    # That a level changes is part of the page.
    if grep -E ' (WARN|ERROR) ' "$SCRATCH/log" | grep -vF ' plimsoll::node::pressure: '; then
        fail "the broker complained"
    fi
    python3 -B ../page.py answers "$page" output "$url" "${mode:-check}"
done
