#!/usr/bin/env bash
# Installs the clients for Python and Node by the commands of their READMEs, checks their types, and runs clients/tests with each.
#
#   .ci/checks/check-clients.sh PROGRAM [ARGUMENTS OF UNITTEST]     for example: target/release/plimsoll -k restart
#
# With PLIMSOLL_FULL=1 it also runs the whole suite inside each web server, and the last release's clients with their own suites.
# Uses the python3 and the node on PATH. Needs git, openssl, uwsgi with its Python plugin, and the registries of pip and npm for the build tools.
# shellcheck disable=SC2030,SC2031 # Each side has its own this_side.
# shellcheck source=../../tools/testkit/shell/testkit.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
PLIMSOLL=$(realpath -e "${1:?usage: $0 PROGRAM [ARGUMENTS OF UNITTEST]}")
readonly ARGUMENTS=("${@:2}") TESTS=$ROOT/clients/tests
readonly RELEASE=f57e418b FULL=${PLIMSOLL_FULL:-0}
# The tests of that release which expect a default that has changed since.
readonly REPLACED=(
    # A new queue has a retry delay.
    test_an_error_gives_back_and_a_reject_does_not
    test_a_failed_job_backs_off_even_in_a_queue_without_a_retry_delay
    # A queue that is declared again repeats no id.
    test_a_job_of_a_queue_that_is_made_anew_is_another_job
    test_a_scheduled_job_creates_its_queue_and_runs
    test_a_worker_that_has_failed_can_run_again
)
HOSTS=$TOOLS/hosts-$(python3 --version | tr -d ' ')
cd "$ROOT"
export PLIMSOLL PYTHONDONTWRITEBYTECODE=1 SKIPPED=$TARGET/skipped.txt npm_config_prefer_offline=true

# side NAME COMMAND…: runs it beside the others. `join` waits for them all, prints what they said, and fails if one did.
declare -A sides=()
this_side=all
side() {
    (sides=() && this_side=$1 && "${@:2}") >"$SCRATCH/$1.log" 2>&1 &
    sides[$1]=$!
}

join() {
    local name code=0
    for name in "${!sides[@]}"; do
        wait "${sides[$name]}" || {
            note_failure "$name" $?
            code=1
        }
        sed "s/^/$name: /" "$SCRATCH/$name.log"
    done
    sides=()
    touch "$SCRATCH/$this_side.joined"
    return "$code"
}

# note_failure NAME CODE: keeps it for the last lines of the output. A side that has joined others has noted theirs.
note_failure() {
    [[ ! -e $SCRATCH/$1.joined ]] || return 0
    {
        echo "FAILED: $1, with exit code $2"
        grep -aE '^(FAIL|ERROR): ' "$SCRATCH/$1.log" || true
        tail -n 25 "$SCRATCH/$1.log" | cut -c -500 | sed 's/^/    /'
    } >"$SCRATCH/$1.failure"
}

# The tests come from $tree. The clients are built in $clone, and installed below $projects.
tree=$ROOT clone=$SCRATCH/clone projects=$SCRATCH

# install LANGUAGE BLOCK: runs that `sh` block of the README in a new project, which is then the current directory.
install() {
    local commands
    commands=$(awk -v wanted="$2" '/^```/ { inside = $0 == "```sh" && ++seen == wanted; next } inside' "$tree/clients/$1/README.md")
    mkdir "$projects/$1-$2"
    cd "$projects/$1-$2"
    if [[ $1 == python ]]; then
        # The tools' pip installs into the project's environment, which saves making another pip.
        python3 -m venv --without-pip venv
        pip() { "$PYTHON_TOOLS/pip" --python "$PWD/venv/bin/python" "$@"; }
    else
        echo '{}' >package.json
    fi
    commands=${commands//THE-CLONE/$clone}
    eval "${commands//THE-URL/file://$clone}"
}

# A suite takes a line from this pipe while it runs. All at once, they would starve the tests that have a real clock.
mkfifo "$SCRATCH/turns"
exec {turns}<>"$SCRATCH/turns"
for _ in $(seq $((3 * $(nproc)))); do echo >&"$turns"; done

# suite CLIENT FILES…: runs them with the driver in the current directory.
suite() {
    local project=$PWD python=$projects/python-2/venv/bin/python driver=driver.py code=0
    [[ $1 != node ]] || python=python3 driver=driver.mjs
    cd "$tree/clients/tests"
    read -ru "$turns"
    CLIENT=$1 PROJECT=$project DRIVER=$project/$driver PYTHONPATH=$tree/tools/testkit/python:$HOSTS TMPDIR=$data \
        timeout 900 "$python" -m unittest "${@:2}" "${ARGUMENTS[@]}" || code=$?
    echo >&"$turns"
    # 5 says that the arguments have chosen no test of these files.
    ((code == 0 || (code == 5 && ${#ARGUMENTS[@]} > 0)))
}

# suites NAME PARTS CLIENT FILES…: the shared suite and these files, in parts side by side, because the tests often wait.
suites() {
    local files=("$tree"/clients/tests/test_*.py "${@:4}") part at names
    for ((part = 0; part < $2; part++)); do
        names=()
        for ((at = part; at < ${#files[@]}; at += $2)); do names+=("${files[at]##*/}"); done
        side "$1-$part" suite "$3" "${names[@]}"
    done
}

from_python_package() {
    install python 2
    cp "$TESTS"/{driver,typed}.py .
    suites threads 4 threads python_only.py
    suites asyncio 4 asyncio
    side python-hosts suite threads python_hosts.py
    LONG=$FULL side python-workers suite threads python_command.py python_jobs.py python_django.py
    side python-outbox suite threads python_outbox.py
    FAKE=1 side python-fake suite threads test_groups.py test_schedules.py test_jobs.py test_life.py test_publish.py test_topics.py test_worker.py
    side python-types "$PYTHON_TOOLS/mypy" --strict --cache-dir "$TOOLS/mypy-clients" --python-executable venv/bin/python typed.py
    join
}

from_node_package() {
    local tools=$clone/clients/node/node_modules
    install node 2
    cp "$TESTS"/{driver.mjs,typed.mts} .
    suites node 4 node node_only.py node_workers.py
    FAKE=1 side node-fake suite node test_groups.py test_jobs.py test_life.py test_publish.py test_schedules.py test_topics.py test_worker.py
    side node-types "$tools/.bin/tsc" --strict --skipLibCheck --module nodenext --lib es2022 \
        --typeRoots "$tools/@types" --types node typed.mts
    join
}

in_web_servers() {
    local server
    cd "$SCRATCH/python-2"
    for server in "${servers[@]}"; do
        SERVER=$server suites "$server" 2 threads
    done
    SERVER=uvicorn suites uvicorn-asyncio 2 asyncio
    join
}

in_node_hosts() {
    cd "$SCRATCH/node-2"
    xargs npm install --no-audit --ignore-scripts <"$TESTS/node/packages.txt"
    suite node node_hosts.py
}

# Python 3.14 evaluates annotations in another way.
in_python_314() {
    local projects=$SCRATCH/3.14 HOSTS=$SCRATCH/3.14/hosts packages
    if ! conda_tools python-3.14 python=3.14; then
        skipped "the client under Python 3.14: that needs micromamba, and conda-forge"
        return
    fi
    mkdir "$projects"
    install python 2
    mapfile -t packages < <(grep -E '^(freezegun|opentelemetry|pydantic|time-machine)' "$TESTS/requirements.txt")
    pip install --quiet "${packages[@]}"
    LONG=1 suite threads python_jobs.py
}

# The clients of the last release must work with this broker. They and their suites come from git.
released_clients() {
    local tree=$SCRATCH/release clone=$SCRATCH/release projects=$SCRATCH/release name
    mkdir "$tree"
    git archive "$RELEASE" | tar -x -C "$tree"
    for name in "${REPLACED[@]}"; do
        sed -i "s/def $name(/def replaced_$name(/" "$tree"/clients/tests/test_*.py
    done
    install python 2
    cp "$tree/clients/tests/driver.py" .
    suites release-threads 3 threads python_only.py
    suites release-asyncio 3 asyncio
    install node 2
    cp "$tree/clients/tests/driver.mjs" .
    suites release-node 3 node node_only.py
    join
}

# together FUNCTION…
together() {
    local check
    for check in "$@"; do
        side "${check#from_}" "$check"
    done
    join || { cat "$SCRATCH"/*.failure && exit 1; }
}

from_python_url() {
    install python 1
    venv/bin/python -c 'import plimsoll_client, plimsoll_client.testing; print("installed from a git URL")'
}

from_node_url() {
    install node 1
    node_modules/.bin/plimsoll-worker --help >/dev/null
    node -e 'require("./node_modules/plimsoll-client")'
    node --input-type=module -e 'import "plimsoll-client"; import "plimsoll-client/testing"; console.log("installed from a git URL")'
}

version=$("$PLIMSOLL" --version | cut -d ' ' -f 2)
if ! grep -qxF "version = \"$version\"" clients/python/pyproject.toml ||
    (($(cat package.json clients/node/package.json | grep -cF "\"version\": \"$version\"") != 2)); then
    fail "both clients, and package.json at the root, must have the broker's version, $version"
fi

# A copy keeps old build output out of the packages, and new output out of the checkout.
mkdir "$clone"
git ls-files -z --cached --others --exclude-standard clients 'LICENSE-*' package.json .gitignore | xargs -0 cp --parents -t "$clone"
git -C "$clone" init --quiet
git -C "$clone" add .
git -C "$clone" -c user.name=check -c user.email=check@localhost -c commit.gpgsign=false commit --quiet --no-verify --message=copy
python_tools
install_once "$HOSTS" "$(cksum <"$TESTS/requirements.txt")" \
    "$PYTHON_TOOLS/pip" install --no-warn-conflicts --target "$HOSTS" --requirement "$TESTS/requirements.txt"

servers=(gunicorn-sync gunicorn-threads gunicorn-gevent uvicorn)
if command -v uwsgi >/dev/null; then servers+=(uwsgi uwsgi-threads); else skipped "the Python client under uWSGI: it is not installed"; fi

# The brokers' data is in memory if there is room. Beside a build a sync can take seconds, and some requests get only one.
data=$SCRATCH
if [[ -w /dev/shm ]] && (($(df --output=avail -BG /dev/shm | tr -dc 0-9) >= 8)); then
    data=$(mktemp -d -p /dev/shm)
    clean_up() { rm -rf "$data"; }
fi

together from_python_package from_node_package from_python_url from_node_url
if [[ $FULL == 1 ]]; then
    if git cat-file -e "$RELEASE^{commit}" 2>/dev/null; then
        together released_clients
    else
        skipped "the clients of $RELEASE: this clone lacks that commit"
    fi
    together in_web_servers
    together in_node_hosts in_python_314
else
    echo "left out without PLIMSOLL_FULL=1: the clients of $RELEASE, node_hosts.py, Python 3.14, and the whole suite under ${servers[*]}"
fi
