//! Every scenario of the lab, short. What this machine cannot run says so in `skipped.txt`.

use brokerlab::report::{Report, Verdict};
use brokerlab::scenario::throttles::{third_party, windows};
use brokerlab::scenario::{
    backlog, beside, cgroup, fill, hang, latency, million, queues, small, stuck, vanish,
};
use std::sync::{Mutex, PoisonError};

/// One at a time: each has a broker that wants the whole machine.
static ONE: Mutex<()> = Mutex::new(());

#[track_caller]
fn lab(name: &str, run: impl AsyncFnOnce(&mut Report) -> anyhow::Result<()>) {
    let _one = ONE.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let mut report = Report::new(name);
    let ran = runtime.unwrap().block_on(run(&mut report));
    println!("{report}");
    if let Err(error) = ran {
        panic!("{error:#}");
    }
    match report.verdict() {
        Verdict::Held => {}
        Verdict::Broken => panic!("{} promises broken", report.breaches()),
        Verdict::Skipped(reason) => testkit::skip(name, &reason),
    }
}

#[test]
fn q1_to_q8_hold_with_every_rule_while_it_is_killed_again_and_again() {
    lab("million", async |report| million::run(&million::Args::short(), report).await);
}

#[test]
fn case_a1_a14_a_small_disk_gets_full_and_publishing_resumes_by_itself() {
    lab("fill", async |report| fill::run(&fill::Args::short("ext4", "plain"), report).await);
}

#[test]
fn case_a1_a_small_disk_gets_full_with_kills_at_every_stage() {
    lab("fill", async |report| fill::run(&fill::Args::short("tmpfs", "kills"), report).await);
}

#[test]
fn case_a5_a7_a11_all_that_makes_room_works_without_a_byte_free() {
    lab("fill", async |report| fill::run(&fill::Args::short("ext4", "zero"), report).await);
}

#[test]
fn slow_bodies_in_a_small_control_group_are_refused_and_nothing_is_killed() {
    lab("cgroup", async |report| cgroup::run(&cgroup::Args::short(), report).await);
}

#[test]
fn case_e5_more_on_disk_than_memory_comes_up() {
    let args = cgroup::Args { rounds: 0, backlog: 192, backlog_mib: 96, ..cgroup::Args::short() };
    lab("cgroup", async |report| cgroup::run(&args, report).await);
}

#[test]
fn a_backlog_half_delayed_or_dead_is_served_in_little_memory() {
    lab("backlog", async |report| backlog::run(&backlog::Args::short(), report).await);
}

#[test]
fn a_disk_that_hangs_stops_nobody_on_another() {
    lab("hang", async |report| hang::run(&hang::Args::short(), report).await);
}

#[test]
fn a_receiver_that_vanishes_costs_no_attempt_and_leases_nothing() {
    lab("vanish", async |report| vanish::run(&vanish::Args::short(), report).await);
}

#[test]
fn many_queues_are_all_there_after_a_kill() {
    lab("queues", async |report| queues::run(&queues::Args::short(), report).await);
}

#[test]
fn q1_q5_q8_space_comes_back_behind_one_message_that_nobody_finishes() {
    lab("stuck", async |report| stuck::run(&stuck::Args::short(), report).await);
}

#[test]
fn q3_acks_go_on_while_64_publishers_are_refused() {
    lab("latency", async |report| latency::run(&latency::Args::short(), report).await);
}

#[test]
fn case_B11_numbers_rise_after_everything_was_consumed_and_it_was_killed() {
    lab("case_B11", async |report| small::case_b11(report).await);
}

#[test]
fn case_F7_G5_a_refused_key_is_not_used_up() {
    lab("case_F7", async |report| small::case_f7(report).await);
}

#[test]
fn case_F8_G5_acks_pass_refused_publishes_on_one_connection() {
    lab("case_F8", async |report| small::case_f8(report).await);
}

#[test]
fn case_J2_it_starts_at_once_after_a_kill_as_process_one() {
    lab("case_J2", async |report| small::case_j2(report).await);
}

#[test]
fn case_J5_planted_links_lead_nowhere() {
    lab("case_J5", async |report| small::case_j5(report).await);
}

#[test]
fn case_K1_steps_of_the_wall_clock_end_no_lease_and_keep_none() {
    lab("case_K1", async |report| small::case_k1(report).await);
}

#[test]
fn sigterm_answers_what_is_under_way_and_ends_with_0() {
    lab("stop", async |report| small::stop(report).await);
}

#[test]
fn q1_a_backlog_beside_busy_queues_outlives_a_kill() {
    lab("beside", async |report| beside::run(&beside::Args::short(), report).await);
}

#[test]
fn t1_no_window_is_too_full_over_kills_a_full_disk_slow_syncs_and_a_set_clock() {
    lab("windows", async |report| windows::run(&windows::Args::short(), report).await);
}

#[test]
fn a_third_party_refuses_50_workers_only_without_a_throttle() {
    lab("third-party", async |report| third_party::run(&third_party::Args::short(), report).await);
}
