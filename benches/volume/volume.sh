#!/usr/bin/env bash
# Runs a command with TMPDIR on a new model of a cloud volume. See README.md.
#
#   volume.sh ext4|xfs COMMAND…
#
#   VOLUME_LIMITS   microseconds for a request, requests a second, and MiB a second (1000,3000,125)
#
# Exits with the command's code, with 75 if the model is far from its limits, and with 77 if this machine cannot run it.
set -euo pipefail
readonly FAR_OFF=75 CANNOT_RUN=77 SIZE=$((16 << 30))
PATH=$PATH:/usr/sbin:/sbin
here=$(dirname "${BASH_SOURCE[0]}")

quit() {
    echo "volume.sh: ${*:2}" >&2
    exit "$1"
}

[[ $# -ge 2 && $1 =~ ^(ext4|xfs)$ ]] || quit 2 "usage: volume.sh ext4|xfs COMMAND…"
file_system=$1
shift
number='([1-9][0-9]{0,6})'
[[ ${VOLUME_LIMITS:-1000,3000,125} =~ ^$number,$number,$number$ ]] || quit 2 "VOLUME_LIMITS: expected three numbers, as in 1000,3000,125"
latency=${BASH_REMATCH[1]} requests=${BASH_REMATCH[2]} mib=${BASH_REMATCH[3]}
limits="$(LC_ALL=C printf %g "${latency}e-3") ms, $requests requests and $mib MiB a second"

[[ $EUID == 0 && -w /dev/fuse && -w /dev/loop-control && -w /sys/block ]] || quit $CANNOT_RUN "it needs root, FUSE and loop devices"
for tool in cc pkg-config losetup "mkfs.$file_system"; do
    command -v "$tool" >/dev/null || quit $CANNOT_RUN "it needs $tool"
done
pkg-config --atleast-version 3.12 fuse3 || quit $CANNOT_RUN "it needs libfuse3-dev, 3.12 or later"

work=$(mktemp -d)
model='' loop='' queue=''
declare -A saved=()

# A loop device keeps these settings for its next user, so they are put back.
set_queue() {
    saved[$1]=$(<"$queue/$1")
    echo "$2" >"$queue/$1"
}

# What is still busy goes when its last user has ended.
unmount() {
    ! mountpoint -q "$1" || umount "$1" 2>/dev/null || umount --lazy "$1"
}

clean_up() {
    local name
    set +e
    trap '' HUP INT TERM
    unmount "$work/mount"
    for name in "${!saved[@]}"; do
        echo "${saved[$name]}" >"$queue/$name"
    done
    [[ -z $loop ]] || losetup --detach "$loop"
    unmount "$work/fuse"
    rm -rf --one-file-system "$work"
}
trap clean_up EXIT
# With these, the script waits for its command before it cleans up.
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

# Other users must be able to reach the mount: PostgreSQL does not run as root.
chmod 755 "$work"
mkdir "$work/fuse" "$work/mount"
flags=(-O2 -Wall -pthread "-DSIZE=$SIZE" "-DLATENCY_US=$latency" "-DREQUESTS=$requests" "-DMIB=$mib")
read -ra fuse < <(pkg-config --cflags --libs fuse3)
cc "${flags[@]}" "$here/volume.c" "${fuse[@]}" -o "$work/volume"
cc "${flags[@]}" "$here/check.c" -o "$work/check"

# A real device does not wait for a processor.
urgent=(chrt --fifo 1)
"${urgent[@]}" true 2>/dev/null || urgent=()
# In a session of its own, so that Ctrl-C leaves the device there until it is unmounted. It ends with its mount.
setsid "${urgent[@]}" "$work/volume" -f -o max_threads=64 "$work/fuse" >/dev/null 2>"$work/log" &
model=$!
until [[ -e $work/fuse/disk ]]; do
    kill -0 "$model" 2>/dev/null || quit $CANNOT_RUN "cannot mount with FUSE: $(<"$work/log")"
    sleep 0.02
done
loop=$(losetup --find --show --direct-io=on --sector-size 4096 "$work/fuse/disk") || quit $CANNOT_RUN "it needs a free loop device"
queue=/sys/block/${loop#/dev/}/queue
# A cloud volume has no cache to flush.
set_queue write_cache "write through"
# So the kernel counts requests as the model does.
set_queue max_sectors_kb 256

# The memory is all zeros, so nothing needs to be cleared, now or in the background.
if [[ $file_system == ext4 ]]; then
    mkfs.ext4 -q -E nodiscard,lazy_itable_init=1,lazy_journal_init=1 "$loop"
    mount -o noinit_itable "$loop" "$work/mount"
else
    mkfs.xfs -q -K "$loop"
    mount "$loop" "$work/mount" || quit $CANNOT_RUN "this kernel cannot mount XFS"
fi
chmod 1777 "$work/mount"

code=0
measured=$("${urgent[@]}" "$work/check" "$work/mount/check") || code=$?
((code != 1)) || quit $FAR_OFF "the model should have $limits, but has $measured. Either the machine is busy, or it is too slow for these limits."
((code == 0)) || exit "$code"
# The benchmarks read this, and so call the model a model.
printf '%s\n' "$limits" "$measured" >"$work/mount/volume-model"
echo "a model of a cloud volume with $file_system: $limits; measured: $measured" >&2

TMPDIR=$work/mount "$@"
