# shellcheck shell=bash
# How .ci/run runs steps, counts them, and remembers the groups that have passed. tests/test_steps.py tests it.

# The exit code of a step that did nothing; what was not done is not passed.
readonly STEP_SKIPPED=77
readonly PASSED=.ci/passed
readonly ONLY=${ONLY:-}
SCRATCH=$(mktemp -d)
readonly SCRATCH
touch "$SCRATCH"/{summary,left-out}
declare -A lanes=() GROUP_PATHS=() hashes=()
trap 'kill -- "${lanes[@]/#/-}" 2>/dev/null || true; rm -rf "$SCRATCH"' EXIT
# The group whose steps are running.
group=
# The part of a full run that is asked for, and those that the current steps belong to. A step that names none belongs to all.
chosen_part=
in_parts=

is_chosen() {
    [[ -z $chosen_part || -z $in_parts || " $in_parts " == *" $chosen_part "* ]]
}

# step NAME COMMAND…: runs it, says how long it took, and counts it.
step() {
    local name=${group:+$group: }$1 begin=$SECONDS times=$SCRATCH/times-$BASHPID TIMEFORMAT='%0U %0S' code result user system
    shift
    is_chosen || return 0
    if [[ -n ${listing:-} ]]; then
        echo "$name"
        return
    fi
    [[ -z $ONLY || $name =~ $ONLY ]] || return 0
    printf '\n=== %s\n' "$name"
    # Not `if ( … )`: there, bash would ignore the errors inside. The outer shell keeps other lanes' time out of this step's.
    set +e
    (time { (set -e && "$@") 2>&1; }) 2>"$times"
    code=$?
    set -e
    case $code in
    0) result=ok ;;
    "$STEP_SKIPPED") result=skipped ;;
    *) result="FAILED (exit code $code)" ;;
    esac
    read -r user system < <(tail -n 1 "$times")
    printf -- '--- %s: %s, %d s\n' "$name" "$result" $((SECONDS - begin))
    printf '%5d s %5d s %7d s  %s: %s\n' "$begin" $((SECONDS - begin)) $((user + system)) "$name" "$result" >>"$SCRATCH/summary"
}

# start FUNCTION: runs its steps beside what follows. `finish FUNCTION` waits for them, and prints what they said.
start() {
    if [[ -n ${listing:-} ]]; then
        "$1"
        return
    fi
    # A process group of its own, which ends with this run.
    set -m
    "$1" >"$SCRATCH/$1.log" 2>&1 &
    lanes[$1]=$!
    set +m
}

finish() {
    [[ -z ${listing:-} ]] || return 0
    wait "${lanes[$1]}" || echo "$1: FAILED (it ended early)" >>"$SCRATCH/summary"
    unset "lanes[$1]"
    cat "$SCRATCH/$1.log"
}

# leave_out FUNCTION: the summary will name those of its steps that have not run.
leave_out() {
    listing=1 "$1" >"$SCRATCH/left-out"
}

# hash_of GROUP: of its files as they are on disk, so that a group can run before a commit. No check reads their pages.
hash_of() {
    local paths file
    read -ra paths <<<"${GROUP_PATHS[$1]}"
    git ls-files -z --cached --others --exclude-standard -- "${paths[@]}" | LC_ALL=C sort -zu |
        while IFS= read -r -d '' file; do [[ ! -f $file || $file == *.md ]] || printf '%s\0' "$file"; done |
        xargs -0r sha256sum | git hash-object --stdin
}

# define_group NAME PATH…: its steps are in the function NAME_group.
define_group() {
    GROUP_PATHS[$1]=${*:2}
    hashes[$1]=$(hash_of "$1")
    [[ ${hashes[$1]} != "$(git hash-object /dev/null)" ]] || { echo "the group $1 has no files: ${*:2}" >&2 && false; }
}

has_changed() {
    ! grep -qsxF "$1 ${hashes[$1]}" "$PASSED"
}

# run_group NAME: notes it as passed if all its steps ran and passed, and its files are still those of the start.
run_group() {
    local group=$1
    is_chosen || return 0
    "$1_group"
    [[ -z ${listing:-} && $(hash_of "$1") == "${hashes[$1]}" ]] || return 0
    (($(grep -c " s  $1: .*: ok$" "$SCRATCH/summary") == $(listing=1 "$1_group" | wc -l))) || return 0
    (
        flock 9
        { grep -sv "^$1 " "$PASSED" || true; echo "$1 ${hashes[$1]}"; } | LC_ALL=C sort >"$SCRATCH/passed"
        cp "$SCRATCH/passed" "$PASSED"
    ) 9>"$SCRATCH/lock"
    echo "$1 has passed: commit $PASSED, and the gate leaves it out until its files change"
}

# summary FILE: fails unless a step passed and none failed. The file lists the tests that could not run.
summary() {
    local name passed failed skipped left=()
    printf '\n=== summary\n'
    while IFS= read -r name; do
        grep -qF " s  $name: " "$SCRATCH/summary" || left+=("$name")
    done <"$SCRATCH/left-out"
    if ((${#left[@]} > 0)); then
        printf 'left out, and run by ".ci/run full": %d\n' "${#left[@]}"
        printf '  %s\n' "${left[@]}"
    fi
    if [[ -s $1 ]]; then
        printf 'not run on this machine: %d\n' "$(wc -l <"$1")"
        sort "$1"
    fi
    # The end of a run's output may be all that somebody sees of it.
    grep -s -m 5 -A 4 "^thread .* panicked at" <(sed -n '/^failures:$/,/^test result:/p' "$SCRATCH/tests.log" 2>/dev/null) || true
    printf '  began    took processor\n'
    sort -sn "$SCRATCH/summary"
    passed=$(grep -c ': ok$' "$SCRATCH/summary" || true)
    failed=$(grep -c ': FAILED' "$SCRATCH/summary" || true)
    skipped=$(grep -c ': skipped$' "$SCRATCH/summary" || true)
    printf '%13d s %7d s  in all\n' "$SECONDS" "$(awk '{ sum += $5 } END { print sum + 0 }' "$SCRATCH/summary")"
    printf '%d passed, %d failed%s\n' "$passed" "$failed" "$( ((skipped == 0)) || printf ', %d skipped' "$skipped")"
    ((failed == 0 && passed > 0))
}
