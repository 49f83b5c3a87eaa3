//! The queries on the outbox table. Its size changes too fast for its statistics, so each query leaves the planner only one index.

use super::row::Row;
use sqlx::{Connection, PgConnection, PgTransaction, Result};

/// The most bytes of a batch, unless its first row alone has more.
const BATCH_BYTES: i64 = 1 << 20;
/// A key is released only after its row's deletion is durable. A relay that hangs loses its lock, also in the middle of an answer.
const BEGIN: &str = "
    BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on;
    SET LOCAL idle_in_transaction_session_timeout = '30s'; SET LOCAL tcp_user_timeout = '30s';
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off";

/// Whether the row `own` waits for an earlier one that has failed. A plain comparison of ids would fit the primary key too.
macro_rules! is_blocked {
    () => {
        "(coalesce(own.ordering_key, '') <> '' AND EXISTS (
            SELECT FROM plimsoll_outbox WHERE queue = $1 AND error IS NOT NULL
                AND ordering_key = own.ordering_key AND (ordering_key, id) < (own.ordering_key, own.id)
        ))"
    };
}

/// A queue that has rows.
#[derive(Debug)]
pub(super) struct Backlog {
    pub(super) queue: String,
    pub(super) lag_seconds: f64,
    pub(super) failed: i64,
}

/// It jumps from queue to queue in an index, and counts at most 10,000 failed rows, so a long backlog costs nothing.
pub(super) async fn backlogs(database: &mut PgConnection) -> Result<Vec<Backlog>> {
    let sql = "
        WITH RECURSIVE first AS (
            (SELECT queue, created_at, error FROM plimsoll_outbox WHERE error IS NULL ORDER BY queue, id LIMIT 1)
            UNION ALL
            SELECT next.* FROM first, LATERAL (
                SELECT queue, created_at, error FROM plimsoll_outbox
                WHERE error IS NULL AND queue > first.queue ORDER BY queue, id LIMIT 1
            ) next
        ), failed AS (SELECT queue, created_at, error FROM plimsoll_outbox WHERE error IS NOT NULL LIMIT 10000)
        SELECT queue, extract(epoch FROM clock_timestamp() - min(created_at))::float8, count(error)
        FROM (TABLE first UNION ALL TABLE failed) rows GROUP BY queue";
    let mut transaction = database.begin_with(BEGIN).await?;
    let rows = sqlx::query_as(sql).fetch_all(&mut *transaction).await?.into_iter();
    transaction.commit().await?;
    Ok(rows.map(|(queue, lag_seconds, failed)| Backlog { queue, lag_seconds, failed }).collect())
}

/// The rows of one queue, which no other relay serves until this ends.
pub(super) struct Locked<'a> {
    transaction: PgTransaction<'a>,
    queue: &'a str,
    /// Names the table to the broker. A replica has the same name, and a copy has another.
    pub(super) holder: String,
}

impl<'a> Locked<'a> {
    /// None if another relay has the queue.
    pub(super) async fn new(
        database: &'a mut PgConnection,
        queue: &'a str,
    ) -> Result<Option<Self>> {
        let mut transaction = database.begin_with(BEGIN).await?;
        let sql = "
            SELECT pg_try_advisory_xact_lock(hashtextextended($1, outbox::bigint)),
                concat_ws('/', (pg_control_system()).system_identifier, database.oid, outbox)
            FROM pg_database database, CAST('plimsoll_outbox'::regclass AS oid) outbox
            WHERE datname = current_database()";
        let (is_locked, holder): (bool, _) =
            sqlx::query_as(sql).bind(queue).fetch_one(&mut *transaction).await?;
        Ok(is_locked.then_some(Self { transaction, queue, holder }))
    }

    /// The oldest rows that have not failed, and wait for no row that has. With `queue = $1`, the primary key would give their order too.
    pub(super) async fn first_rows(&mut self, limit: usize) -> Result<Vec<Row>> {
        let sql = concat!(
            "SELECT id, key::text, message::text, settings::text, member_of IS NOT NULL, group_id,
                ordering_key IS NULL AND EXISTS (
                    SELECT FROM plimsoll_outbox WHERE queue = $1 AND error IS NOT NULL AND ordering_key > ''
                ),
                (extract(epoch FROM clock_timestamp() - created_at) * 1000)::bigint
            FROM (
                SELECT *, sum(bytes) OVER (ORDER BY queue, id ROWS UNBOUNDED PRECEDING) - bytes AS before FROM plimsoll_outbox own
                WHERE queue BETWEEN $1 AND $1 AND error IS NULL AND NOT ",
            is_blocked!(),
            " ORDER BY queue, id LIMIT $2
            ) rows
            WHERE before < $3 ORDER BY queue, id"
        );
        let query = sqlx::query_as(sql).bind(self.queue).bind(limit as i64).bind(BATCH_BYTES);
        Ok(query.fetch_all(&mut *self.transaction).await?.into_iter().map(Row::new).collect())
    }

    /// Those of these held rows that are deleted or have failed. If they are half of what the broker holds at most, also those behind a
    /// failed row. An answer proves that the lock is still held.
    pub(super) async fn finished(&mut self, ids: &[i64]) -> Result<Vec<i64>> {
        let sql = concat!(
            "SELECT held FROM unnest($2) held WHERE (
                SELECT queue = $1 AND error IS NULL AND NOT (cardinality($2) > 5000 AND ",
            is_blocked!(),
            ") FROM plimsoll_outbox own WHERE id = held
            ) IS NOT TRUE"
        );
        sqlx::query_scalar(sql).bind(self.queue).bind(ids).fetch_all(&mut *self.transaction).await
    }

    pub(super) async fn set_ordering_keys(&mut self, ids: &[i64], keys: &[String]) -> Result<()> {
        let sql = "UPDATE plimsoll_outbox SET ordering_key = $2[array_position($1, id)] WHERE id = ANY($1)";
        sqlx::query(sql).bind(ids).bind(keys).execute(&mut *self.transaction).await.map(drop)
    }

    pub(super) async fn fail(&mut self, id: i64, error: &str, ordering_key: &str) -> Result<()> {
        let sql = "UPDATE plimsoll_outbox SET error = $2, ordering_key = $3 WHERE id = $1";
        let query = sqlx::query(sql).bind(id).bind(error.replace('\0', "")).bind(ordering_key);
        query.execute(&mut *self.transaction).await.map(drop)
    }

    /// Fails this member and the others of its group, so that no batch meets them again.
    pub(super) async fn fail_members(&mut self, id: i64) -> Result<()> {
        let sql = "
            UPDATE plimsoll_outbox SET error = 'the follower of its group has failed, or is missing'
            WHERE member_of = (SELECT member_of FROM plimsoll_outbox WHERE id = $1) AND group_id IS NULL";
        sqlx::query(sql).bind(id).execute(&mut *self.transaction).await.map(drop)
    }

    /// Tells the members of a follower its id in the broker. They go on if they have failed for lack of that.
    pub(super) async fn set_group(&mut self, follower: &str, id: u64) -> Result<()> {
        let sql = "UPDATE plimsoll_outbox SET group_id = $2::bigint, error = NULL WHERE member_of = $1::uuid";
        let query = sqlx::query(sql).bind(follower).bind(id.to_string());
        query.execute(&mut *self.transaction).await.map(drop)
    }

    pub(super) async fn delete(&mut self, ids: &[i64]) -> Result<()> {
        let query = sqlx::query("DELETE FROM plimsoll_outbox WHERE id = ANY($1)");
        query.bind(ids).execute(&mut *self.transaction).await.map(drop)
    }

    pub(super) async fn commit(self) -> Result<()> {
        self.transaction.commit().await
    }
}
