CREATE TABLE IF NOT EXISTS plimsoll_outbox (
    id           bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    queue        text NOT NULL CHECK (queue NOT IN ('', '.', '..')),
    message      json NOT NULL,
    settings     json,
    key          uuid NOT NULL DEFAULT gen_random_uuid(),
    member_of    uuid,
    created_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    -- The other columns are the relay's.
    bytes        integer GENERATED ALWAYS AS (octet_length(message::text)) STORED,
    group_id     bigint,
    ordering_key text,
    error        text
);
CREATE INDEX IF NOT EXISTS plimsoll_outbox_waiting ON plimsoll_outbox (queue, id) WHERE error IS NULL;
CREATE INDEX IF NOT EXISTS plimsoll_outbox_members ON plimsoll_outbox (member_of) WHERE member_of IS NOT NULL;
CREATE INDEX IF NOT EXISTS plimsoll_outbox_failed ON plimsoll_outbox (queue, ordering_key, id) WHERE error IS NOT NULL;

CREATE OR REPLACE FUNCTION plimsoll_outbox_notify() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_notify('plimsoll_outbox', left(queue, 255)) FROM inserted GROUP BY queue;
    RETURN NULL;
END $$;
CREATE OR REPLACE TRIGGER plimsoll_outbox_notify AFTER INSERT ON plimsoll_outbox
    REFERENCING NEW TABLE AS inserted FOR EACH STATEMENT EXECUTE FUNCTION plimsoll_outbox_notify();
