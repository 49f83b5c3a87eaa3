//! Throttles, holds, ordered queues, and turns by key on long backlogs.

mod backlog;
mod holds;
mod limits;
mod order;
mod per_key;

macro_rules! run {
    ($($check:ident,)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $check() {
            broker_tests::checks::throttles::$check().await;
        }
    )*};
}

run! {
    t2_room_is_back_a_microsecond_after_the_window,
    t1_a_delivery_counts_from_its_handoff,
    t1_merged_stamps_never_leave_early,
    t5_a_token_that_is_not_used_is_given_back_once,
    t5_an_expired_message_uses_no_token,
    t8_a_free_token_wakes_one_class_and_none_is_forgotten,
    t3_only_a_delivery_is_written_and_its_draw_comes_first,
    t9_t10_a_crash_keeps_sets_and_counts_also_of_a_fast_queue,
    t10_a_set_counts_before_its_first_delivery,
    t14_messages_that_were_passed_stay_over_a_crash_and_the_end_of_their_throttle,
    t10_a_new_throttle_covers_the_backlog,
    t16_a_failed_script_opens_no_throttle,
}
