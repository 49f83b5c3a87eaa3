#!/usr/bin/env bash
# Type-checks for macOS and musl. Runs the engine's tests and the process lab on the portable backend: as they are, and then under a
# Mac's conditions, which need root.
#
#   .ci/checks/check-portable.sh [types] [plain] [like_a_mac]      all three by default
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
cd "$ROOT"
# Other checks must not find a lab with this backend.
export CARGO_TARGET_DIR=$TARGET/portable PATH=$PATH:/usr/sbin:/sbin
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1} RUST_TEST_THREADS=${RUST_TEST_THREADS:-6}
readonly BUILT=$CARGO_TARGET_DIR/debug
skips=() failed=() device=

readonly NATIVE=(fs_contract::real::fs_{a_handle_for_reading_does_not_write,absurd_sizes_are_errors_with_their_number})
readonly NOT_ON_EXFAT=(
    embedding::surroundings::a_data_directory_may_lack_its_parents_or_be_a_link_that_changes
    fs_contract::os_only::fs_{modes_keep_others_out,opening_a_pipe_neither_hangs_nor_succeeds}
    fs_contract::real::fs_{direct_opens_answer_as_others_do,links_are_not_followed,links_on_the_way_are_followed}
    fs_contract::real::fs_{list_is_sorted_and_says_what_each_is,rename_replaces_and_open_handles_stay}
    inspect::node::case_J5_links_are_named_and_never_followed
    node_life::a_data_directory_is_made_in_a_folder_that_is_a_link
    recovery_os::case_J5_a_link_is_refused_and_what_it_points_to_left_alone
)
readonly READ_PROC=(
    cases_node::case_H1_restarts_open_no_more_files_and_make_no_more_segments
    cases_node::files_that_logs_have_in_reserve_are_among_those_that_may_stay_open
    embedding::readers::a_reader_of_the_directory_keeps_no_file_open_at_the_end
    fs_contract::os_only::fs_no_descriptor_is_left_to_a_child
    inspect::segment::hostile_bytes_cost_linear_time
    pressure::memory::tests::this_machine_agrees_with_a_second_opinion
)

clean_up() {
    ! mountpoint -q "$SCRATCH/tmp" || umount "$SCRATCH/tmp"
    [[ -z $device ]] || losetup --detach "$device"
}

# type_check TARGET PACKAGE
type_check() {
    if [[ ! -d $(rustc --print target-libdir --target "$1") ]] && ! rustup target add "$1"; then
        skipped "the type check for $1: rustup cannot add that target"
        return
    fi
    # Nothing is linked, so ring's C code needs no real compiler.
    env "CC_$1=true" "AR_$1=true" cargo check --quiet --color never --target "$1" -p "$2" 2>&1 | tee "$SCRATCH/said"
    ! grep -q '^warning' "$SCRATCH/said" || failed+=("warnings for $1;")
}

types() {
    type_check x86_64-unknown-linux-musl plimsoll
    type_check aarch64-apple-darwin plimsoll-command
}

# leave_out REASON TEST…
leave_out() {
    local test
    for test in "${@:2}"; do
        skipped "$test, on the portable backend${part:+ ($part)}: $1"
        skips+=(--skip "$test")
    done
}

# run_all ROUNDS WRAPPER…
run_all() {
    local program programs wrapper=(timeout --kill-after=30 900 "${@:2}")
    cargo build --quiet -p plimsoll -p engine-tests -p faultlab --features plimsoll/portable --bins --tests \
        --message-format json-render-diagnostics | grep -oP '"executable":"\K[^"]*/deps/[^"]*' >"$SCRATCH/programs"
    mapfile -t programs <"$SCRATCH/programs"
    for program in "${programs[@]}"; do
        "${wrapper[@]}" "$program" --quiet --exact "${skips[@]}" || failed+=("$part: ${program##*/};")
    done
    "${wrapper[@]}" "$BUILT/faultlab" kill --rounds "$1" --seed 1 || failed+=("$part: faultlab kill;")
}

plain() {
    run_all 100
}

# exFAT keeps the case of names and ignores it, as APFS does. Through FUSE it needs no option of the kernel.
mount_exfat() {
    truncate --size 32G "$SCRATCH/image" && mkfs.exfat --cluster-size 4K "$SCRATCH/image" >/dev/null &&
        device=$(losetup --find --show "$SCRATCH/image") && mount.exfat-fuse "$device" "$SCRATCH/tmp"
}

like_a_mac() {
    local skips=("${skips[@]}") without_proc=()
    cargo build --quiet --manifest-path benches/compare/Cargo.toml -p slowsync
    mkdir "$SCRATCH/tmp"
    if mount_exfat; then
        leave_out "exFAT has no links, pipes, modes or files without a name" "${NOT_ON_EXFAT[@]}"
    else
        skipped "the portable backend with names that ignore case: exFAT cannot be mounted"
    fi
    if unshare --mount true; then
        leave_out "it reads /proc" "${READ_PROC[@]}"
        # A program can find itself on a Mac too.
        # shellcheck disable=SC2016 # The inner shell expands them.
        without_proc=(unshare --mount sh -c 'mount -t tmpfs none /proc && mkdir /proc/self && ln -s "$0" /proc/self/exe && exec "$0" "$@"')
    else
        skipped "the portable backend without /proc: no mount namespaces"
    fi
    leave_out "it allows a minute for 3,000 syncs" inspect::readers::follows_a_running_node_through_rolls_and_truncations
    leave_out "its permits expire behind slow syncs" futures::many_logs_are_committed_for_one_thread_that_never_blocks
    run_all 30 prlimit --nofile=256 env TMPDIR="$SCRATCH/tmp" LD_PRELOAD="$BUILT/libslowsync.so" SLOWSYNC_MICROS=20000 "${without_proc[@]}"
}

(($# > 0)) || set -- types plain like_a_mac
mkdir -p "$CARGO_TARGET_DIR"
: >"$CARGO_TARGET_DIR/skipped.txt"
[[ $* == types ]] || leave_out "it expects an error of fallocate" "${NATIVE[@]}"
for part; do
    [[ $part =~ ^(types|plain|like_a_mac)$ ]] || fail "usage: $0 [types] [plain] [like_a_mac]"
    "$part"
done
# Those that skipped themselves.
sort -u "$CARGO_TARGET_DIR/skipped.txt" | sed 's/: /, on the portable backend: /' >>"$TARGET/skipped.txt"
((${#failed[@]} == 0)) || fail "${failed[*]}"
