-- The cluster record, which lets nodes run without disks. The table has at most one row, and every node updates it about
-- once a second.
CREATE TABLE outpost_cluster (
    id bigint PRIMARY KEY,
    name text NOT NULL,
    secret_id text NOT NULL,
    lineage text NOT NULL,
    cluster text NOT NULL,
    era bigint NOT NULL,
    is_released bigint NOT NULL,
    heartbeat bigint NOT NULL,
    lease_ms bigint NOT NULL,
    addresses text NOT NULL,
    takeover_until bigint NOT NULL DEFAULT 0,
    state_index bigint NOT NULL,
    state bytea NOT NULL
);
