#!/usr/bin/env bash
# Tries the Debian package and the container image, each in a chroot of a fresh Debian. Run it after a change to packaging/
# and before a release: it takes too long for .ci/run.
#
#   .ci/checks/check-installation.sh PROGRAM
#
# Needs root, a Debian mirror, a program that runs on Debian 12, and
#   apt-get install buildah curl dpkg-dev iproute2 jq lintian mmdebstrap openssl
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
shopt -s inherit_errexit
program=$(realpath -e "${1:?usage: $0 PROGRAM}")
cd "$ROOT"

if (($# == 1)); then
    mmdebstrap --quiet --variant=apt --include=adduser,procps bookworm "$SCRATCH/debian.tar"
    # In its own namespaces a check has the default ports to itself, and leaves no mount or process behind.
    for check in package container; do
        unshare --mount-proc --net --pid --kill-child .ci/checks/check-installation.sh "$program" "$SCRATCH" "$check"
    done
    echo "all checks passed"
    exit
fi

scratch=$2
root=$scratch/$3
clean_env=(env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin)

inside() {
    "${clean_env[@]}" chroot "$root" "$@"
}

fails() {
    ! "$@"
}

# A chroot runs no systemd, so this starts the unit's command as the unit's user.
start_service() {
    local unit=$root/lib/systemd/system/plimsoll.service command
    read -ra command < <(sed -n 's/^ExecStart=//p' "$unit")
    "${clean_env[@]}" chroot --userspec="$(sed -n 's/^User=//p' "$unit")" "$root" "${command[@]}" &
    broker=$!
    until_true inside plimsoll ready --url "$1"
}

stop_service() {
    kill -TERM "$broker"
    wait "$broker"
}

check_package() {
    local first second conffile=$root/etc/plimsoll/plimsoll.toml
    local enabled=$root/etc/systemd/system/multi-user.target.wants/plimsoll.service
    mkdir "$root"
    tar -xf "$scratch/debian.tar" -C "$root"
    mount -t proc proc "$root/proc"
    first=$(REVISION=1 packaging/build-deb.sh "$program" "$root")
    second=$(REVISION=2 packaging/build-deb.sh "$program" "$root")

    echo "=== package: lintian"
    lintian --allow-root --fail-on error,warning "$first"

    echo "=== package: install"
    inside dpkg --install "${first#"$root"}"
    [[ -z $(inside dpkg --verify plimsoll) && -L $enabled ]]
    [[ $(inside stat -c '%U %a' /var/lib/plimsoll) == 'plimsoll 700' ]]
    zgrep -q serve "$root/usr/share/man/man1/plimsoll.1.gz"
    inside bash -c '. /usr/share/bash-completion/completions/plimsoll && complete -p plimsoll'
    start_service http://127.0.0.1:7272
    .ci/checks/main-job.sh http://127.0.0.1:7272
    curl -fsS -d survivor http://127.0.0.1:7272/api/v1/queue/jobs/messages

    echo "=== package: an upgrade keeps settings, messages and a disabled service"
    sed -i 's/:7272/:7300/' "$conffile"
    rm "$enabled"
    inside dpkg --install "${second#"$root"}"
    [[ ! -L $enabled ]]
    stop_service
    start_service http://127.0.0.1:7300
    curl -fsS http://127.0.0.1:7300/api/v1/queue/jobs/messages | grep survivor
    stop_service

    echo "=== package: remove keeps the settings, and purge only the messages"
    inside dpkg --remove plimsoll
    [[ -f $conffile && ! -e $root/usr/bin/plimsoll ]]
    inside dpkg --purge plimsoll
    inside dpkg --install "${second#"$root"}"
    [[ -L $enabled ]]
    start_service http://127.0.0.1:7272
    curl -fsS http://127.0.0.1:7272/api/v1/queue/jobs/messages | grep survivor
    stop_service
    inside dpkg --purge plimsoll
    [[ $(inside find /etc /usr /var -name '*plimsoll*' -prune) == /var/lib/plimsoll ]]
}

buildah() {
    command buildah --root "$scratch/images" --runroot "$scratch/run" --storage-driver vfs "$@"
}

# The fresh Debian stands in for the base image, and the given program for the stage that compiles.
build_image() {
    local file=packaging/container/Containerfile base
    base=$(buildah from scratch)
    buildah add --quiet "$base" "$scratch/debian.tar" /
    buildah commit --quiet --rm "$base" "$(sed -n 's/^FROM //p' "$file" | tail -n 1)"
    install -D "$program" "$scratch/build/installed/bin/plimsoll"
    packaging/crate-licences.sh >"$scratch/build/installed/crate-licences"
    tac "$file" | sed '/^FROM /q' | tac >"$scratch/last-stage"
    buildah build --quiet --pull-never --isolation chroot --format docker --build-context "build=$scratch/build" \
        -f "$scratch/last-stage" -t plimsoll .
}

image_config() {
    buildah inspect --type image plimsoll | jq -er ".Docker.config | $1"
}

check_container() {
    local command health user run secrets=$scratch/plimsoll-secrets url=https://queue.example.com:7273 round
    echo "=== container: build"
    build_image
    root=$(buildah mount "$(buildah from --pull-never plimsoll)")
    mapfile -t command < <(image_config '.Entrypoint + .Cmd | .[]')
    mapfile -t health < <(image_config '.Healthcheck.Test[1:][]')
    user=$(image_config .User)
    ((${user%:*} > 0))
    run=("${clean_env[@]}" chroot --userspec="$user" "$root")

    # Only the volume can be written.
    mkdir -p "$root/run/secrets/plimsoll"
    mount --bind "$root" "$root"
    mount --bind "$root/data" "$root/data"
    mount -o remount,bind,ro "$root"

    echo "=== container: no start without secrets"
    local code=0
    timeout 30 unshare --pid --kill-child --mount-proc="$root/proc" "${run[@]}" "${command[@]}" || code=$?
    ((code == 2))

    echo "=== container: main job and restart, with the secrets of docs/operating/installing.md"
    sed -n '/^mkdir .*secrets$/,/chown/{s/^sudo //;p}' docs/operating/installing.md | HOME=$scratch bash -e
    mount --bind -o ro "$secrets" "$root/run/secrets/plimsoll"
    ip address add 192.0.2.1/32 dev lo
    local tls=(--noproxy '*' --resolve queue.example.com:7273:192.0.2.1 --cacert "$secrets/cert.pem")
    local admin=("${tls[@]}" --oauth2-bearer "$(<"$secrets/admin-token")")
    for round in first second; do
        fails "${run[@]}" "${health[@]}"
        # The broker is process 1, which gets only the signals that it handles.
        unshare --pid --kill-child --mount-proc="$root/proc" "${run[@]}" "${command[@]}" &
        until_true "${run[@]}" "${health[@]}"
        [[ $(curl -sS "${tls[@]}" -o /dev/null -w '%{http_code}' "$url/api/v1/queue") == 401 ]]
        if [[ $round == first ]]; then
            .ci/checks/main-job.sh "$url" "${admin[@]}"
            curl -fsS "${admin[@]}" -d survivor "$url/api/v1/queue/jobs/messages"
        else
            curl -fsS "${admin[@]}" "$url/api/v1/queue/jobs/messages" | grep survivor
        fi
        kill -TERM "$(pgrep --parent $!)"
        wait $!
    done
}

ip link set lo up
"check_$3"
