-- The cluster record, which lets nodes run without disks. The table has at most one row, and every node updates it about
-- once a second.
CREATE TABLE outpost_cluster (
    id INTEGER PRIMARY KEY,
    name TEXT NOT NULL,
    secret_id TEXT NOT NULL,
    lineage TEXT NOT NULL,
    cluster TEXT NOT NULL,
    era INTEGER NOT NULL,
    is_released INTEGER NOT NULL,
    heartbeat INTEGER NOT NULL,
    lease_ms INTEGER NOT NULL,
    addresses TEXT NOT NULL,
    takeover_until INTEGER NOT NULL DEFAULT 0,
    state_index INTEGER NOT NULL,
    state BLOB NOT NULL
);
