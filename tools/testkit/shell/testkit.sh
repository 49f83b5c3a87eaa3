# shellcheck shell=bash
# What the shell checks share. A script sources this first, and then has ROOT, TARGET and its own directory SCRATCH. At the end,
# its function clean_up is called if it has one, what `start` left running is killed, and SCRATCH is removed.
set -Eeuo pipefail
ROOT=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../..")
TARGET=$(cd "$ROOT" && realpath -m "${CARGO_TARGET_DIR:-target}")
SCRATCH=$(mktemp -d)
readonly ROOT TARGET SCRATCH TOOLS=$TARGET/tools
export PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_QUIET=1 PIP_NO_INPUT=1
export npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false npm_config_loglevel=error
pid=
trap '! declare -F clean_up >/dev/null || clean_up; [[ -z $pid ]] || stop KILL 2>/dev/null || true; rm -rf --one-file-system "$SCRATCH"' EXIT
trap 'echo "FAILED: ${BASH_SOURCE[0]}, line $LINENO: $BASH_COMMAND" >&2' ERR

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# skipped WHAT: .ci/run lists these at its end.
skipped() {
    mkdir -p "$TARGET"
    echo "SKIPPED $*" | tee -a "$TARGET/skipped.txt"
}

# until_true COMMAND…: shows only what its last try says, and only if that fails too.
until_true() {
    local end=$((SECONDS + 30))
    while ((SECONDS < end)); do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.1
    done
    "$@"
}

# start COMMAND…: runs one program at a time in the background, as $pid. It writes its log to $SCRATCH/log.
start() {
    rm -f "$SCRATCH/greetings" && mkfifo "$SCRATCH/greetings"
    "$@" 2>"$SCRATCH/log" >"$SCRATCH/greetings" &
    pid=$!
    exec {output}<"$SCRATCH/greetings"
}

# Reads the program's next line of JSON into $greeting, and its URL into $url.
next_url() {
    read -r -t 120 -u "$output" greeting || fail "the program did not start: $(<"$SCRATCH/log")"
    [[ $greeting =~ \"url\":\"([^\"]*) ]] || fail "no URL in $greeting"
    # shellcheck disable=SC2034 # The caller reads it.
    url=${BASH_REMATCH[1]}
}

# serve PROGRAM [FLAGS…]: starts a broker at $url. The empty file keeps the settings of an installed broker out.
serve() {
    local flags=("${@:2}")
    touch "$SCRATCH/settings.toml"
    [[ " ${flags[*]} " == *" --settings "* ]] || flags+=(--settings "$SCRATCH/settings.toml")
    start "$1" serve --json --listen 127.0.0.1:0 "${flags[@]}"
    next_url
}

# stop SIGNAL: ends the program, and fails unless its exit code is 0.
stop() {
    local code=0
    kill "-$1" "$pid"
    wait "$pid" || code=$?
    pid=
    ((code == 0)) || { echo "FAILED: the program ended with exit code $code: $(<"$SCRATCH/log")" >&2 && false; }
}

# install_once DIRECTORY VERSION COMMAND…: empties the directory and runs the command, unless that was done for this version.
# Checks that run side by side wait for each other here.
install_once() (
    mkdir -p "$TOOLS"
    exec 9>"$TOOLS/$(cksum <<<"$1" | cut -d ' ' -f 1).lock"
    flock 9
    [[ $(cat "$1/.installed" 2>/dev/null) == "$2" ]] || { rm -rf "$1" && "${@:3}" && echo "$2" >"$1/.installed"; }
)

# Installs the packages of requirements.txt for the python3 on PATH. Their programs are then in $PYTHON_TOOLS.
python_tools() {
    local list=$ROOT/tools/testkit/python/requirements.txt venv
    venv=$TOOLS/$(python3 --version | tr -d ' ')
    PYTHON_TOOLS=$venv/bin
    make_venv() { python3 -m venv "$venv" && "$PYTHON_TOOLS/pip" install --no-compile --requirement "$list"; }
    install_once "$venv" "$venv $(cksum <"$list")" make_venv || fail "the tools of $list need python3-venv, and pip's registry"
}

# node_tools DIRECTORY: installs the packages of its lock file.
node_tools() {
    install_once "$1/node_modules" "$(cksum <"$1/package-lock.json")" npm ci --prefix "$1" --prefer-offline --ignore-scripts >/dev/null
}

# debian_tool NAME PACKAGE…: puts the program on PATH, out of the first package that there is. Nothing else is installed.
debian_tool() {
    local name=$1 packages=("${@:2}") directory=$TOOLS/$1 package
    download() { for package in "${packages[@]}"; do apt-get download -qq "$package" 2>/dev/null && return; done; }
    unpack() {
        mkdir -p "$directory" && cd "$directory" && { download || { apt-get update -qq && download; }; } &&
            dpkg-deb --fsys-tarfile ./*.deb | tar -x --wildcards "./usr/*bin/$name" && rm ./*.deb
    }
    command -v "$name" >/dev/null || { install_once "$directory" "${packages[*]}" unpack && PATH=$directory/usr/bin:$directory/usr/sbin:$PATH; }
}

# conda_tools NAME PACKAGE…: puts the programs of these packages of conda-forge on PATH. Fails without micromamba.
conda_tools() {
    local directory=$TOOLS/$1
    command -v micromamba >/dev/null &&
        install_once "$directory" "${*:2}" micromamba create --quiet --yes --prefix "$directory" --channel conda-forge "${@:2}" &&
        PATH=$directory/bin:$PATH
}
