#!/usr/bin/env bash
# check-volume.sh PROGRAM: the model of a cloud volume, and both benchmarks on it. The group `benches` has built those before.
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
program=$(realpath "${1:?usage: check-volume.sh PROGRAM}")
readonly VOLUME=$ROOT/benches/volume/volume.sh
mkdir "$SCRATCH/volumes"
export TMPDIR=$SCRATCH/volumes

# on_model COMMAND…: ends the check as skipped if this machine cannot run the model, or is too busy for it.
on_model() {
    local code=0 why
    "$@" >"$SCRATCH/out" 2>"$SCRATCH/log" || code=$?
    ((code != 0)) || return 0
    why=$(grep -m 1 '^volume.sh: ' "$SCRATCH/log") || fail "$*: $(<"$SCRATCH/log")"
    skipped "the model of a cloud volume: $why"
    exit 0
}

says() {
    grep -qE "$1" "$SCRATCH/out" || fail "no \"$1\" in: $(<"$SCRATCH/out")"
}

# Data comes back from the device unchanged, also after a trim, and the trim gives memory back. XFS frees the blocks of a removed
# file in the background, so the first trim may come too early.
# shellcheck disable=SC2016 # The inner shell expands these.
readonly ROUND_TRIP='set -e
    cd "$TMPDIR"
    model=$(pgrep -P $PPID -x volume)
    resident() { awk "/^RssAnon/ { print int(\$2 / 1024) }" "/proc/$model/status"; }
    dd if="$1" of=kept bs=1M oflag=direct status=none
    dd if=/dev/zero of=removed bs=1M count=64 oflag=direct status=none
    before=$(resident)
    rm removed
    for _ in {1..100}; do
        sync -f . && fstrim .
        [ $((before - $(resident))) -lt 64 ] || break
        sleep 0.1
    done
    echo "freed $((before - $(resident))) MiB"
    [ $((before - $(resident))) -ge 64 ]
    dd if=kept bs=1M iflag=direct status=none | cmp - "$1"'
head -c 4M /dev/urandom >"$SCRATCH/data"
for file_system in ext4 xfs; do
    on_model "$VOLUME" "$file_system" bash -c "$ROUND_TRIP" - "$SCRATCH/data"
done

# No model answers within a microsecond.
code=0
VOLUME_LIMITS=1,3000,125 "$VOLUME" ext4 touch "$SCRATCH/ran" 2>"$SCRATCH/log" || code=$?
[[ $code == 75 && ! -e $SCRATCH/ran ]] || fail "a model that is far from its limits was not refused: $(<"$SCRATCH/log")"

on_model "$TARGET/debug/plimsoll-compare" --volume xfs --quick --only single-1k --systems plimsoll --out "$SCRATCH/compare"
says '^Disk: xfs with a journal, [0-9.]+ ms a sync, .* on a model of a cloud volume'

on_model "$TARGET/debug/plimsoll-brokers" --volume ext4 --nodes 3 --quick --only latency-100:each --plimsoll "$program"
says '^Disk: ext4 with a journal, [0-9.]+ ms a sync, .* on a model of a cloud volume'
says 'requests per message'
(($(grep -c '^a model of a cloud volume' "$SCRATCH/log") == 3)) || fail "three nodes did not get three volumes: $(<"$SCRATCH/log")"

rmdir "$TMPDIR" || fail "something was left behind: $(ls "$TMPDIR")"
