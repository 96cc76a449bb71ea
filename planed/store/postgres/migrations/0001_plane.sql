-- Names and keys are bytea, so that they sort by their bytes in every locale. Times are
-- microseconds since 1970 on the clock of a replica; 0 means never.

-- This table has a single row, which also serves as the ledger lock.
CREATE TABLE plane (
    one bigint PRIMARY KEY CHECK (one = 1),
    version bigint NOT NULL, -- the last migration that was applied
    oldest bigint NOT NULL,  -- a planed that does not know this migration must not use the database
    state text NOT NULL,
    origin text NOT NULL DEFAULT '',
    token text NOT NULL DEFAULT '',
    audit_seq bigint NOT NULL DEFAULT 0,
    audit_hash text NOT NULL DEFAULT '',
    audit_bytes bigint NOT NULL DEFAULT 0,
    machines bigint NOT NULL DEFAULT 0,
    tombstones bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 50);
INSERT INTO plane (one, version, oldest, state) VALUES (1, 0, 1, 'empty');

CREATE TABLE epoch (
    one bigint PRIMARY KEY CHECK (one = 1),
    beat bigint NOT NULL,   -- the last heartbeat, on the clock of the database
    alive bigint NOT NULL,  -- the last heartbeat, on the clock of the replica that wrote it
    opened bigint NOT NULL, -- the end of the last outage
    down bigint NOT NULL    -- the start of the last outage
) WITH (fillfactor = 50);
INSERT INTO epoch VALUES (1, 0, 0, 0, 0);

-- The columns from "summary" to "certified_to" are derived from the "record" column.
CREATE TABLE machine (
    id bytea PRIMARY KEY,
    revision bigint NOT NULL DEFAULT 0,
    waiting bigint NOT NULL DEFAULT 0,
    claimed bigint NOT NULL DEFAULT 0,
    announce boolean NOT NULL DEFAULT false,
    summary bytea NOT NULL,
    name bytea NOT NULL,
    owner bytea NOT NULL,
    version bytea NOT NULL,
    labels bytea[] NOT NULL, -- KEY=VALUE
    blockers bytea[] NOT NULL,
    traits bigint NOT NULL,
    deleted_at bigint NOT NULL,
    gate bigint NOT NULL,
    url bigint NOT NULL,
    trust bigint NOT NULL,
    rotate_at bigint NOT NULL,
    staged_at bigint NOT NULL,
    certified_to bigint NOT NULL,
    record bytea NOT NULL
) WITH (fillfactor = 80);
CREATE INDEX machine_name ON machine (name, id) WHERE deleted_at = 0;
CREATE INDEX machine_owner ON machine (owner) WHERE deleted_at = 0;
CREATE INDEX machine_labels ON machine USING gin (labels);
CREATE INDEX machine_deleted ON machine (deleted_at) WHERE deleted_at <> 0;
CREATE INDEX machine_queued ON machine (id) WHERE waiting + claimed > 0;
CREATE INDEX machine_rotating ON machine (id) WHERE rotate_at + staged_at <> 0;

-- Every check rewrites one row. No changing column has an index, and half of each page is free, so
-- the new version of a row stays in its page.
CREATE TABLE seen (
    id bytea PRIMARY KEY,
    turn bigint NOT NULL DEFAULT 0, -- grows with each write
    heard bigint NOT NULL,
    pulse bytea NOT NULL
) WITH (fillfactor = 50);

CREATE TABLE audit (
    seq bigint PRIMARY KEY,
    at bigint NOT NULL,
    subject bytea NOT NULL,
    actor bytea, -- NULL unless the actor is a machine other than the subject
    entry bytea NOT NULL
);
CREATE INDEX audit_at ON audit (at);
CREATE INDEX audit_subject ON audit (subject, seq);
CREATE INDEX audit_actor ON audit (actor) WHERE actor IS NOT NULL;

-- The tables of package ledger.
CREATE TABLE record (kind text, key bytea, value bytea NOT NULL, PRIMARY KEY (kind, key));
CREATE TABLE counter (name text PRIMARY KEY, n bigint NOT NULL);

-- The size of each submitter's unfinished orders, and when a machine last confirmed an order.
CREATE TABLE held (submitter bytea PRIMARY KEY, size bigint NOT NULL);
CREATE TABLE renewal (number bigint PRIMARY KEY, at bigint NOT NULL) WITH (fillfactor = 50);

-- Requests for approval.
CREATE TABLE request (
    code bytea PRIMARY KEY,
    installation bytea NOT NULL UNIQUE,
    poll bytea NOT NULL UNIQUE,
    network bytea NOT NULL, -- a random label that requests from one network share
    heard bigint NOT NULL,
    expires bigint NOT NULL,
    looked boolean NOT NULL DEFAULT false,
    record bytea NOT NULL
) WITH (fillfactor = 70);

-- Uses of retiring material. The "who" column holds a machine ID or, for unidentified callers, the API path.
CREATE TABLE used (
    kind text,
    caller boolean,
    who bytea,
    round bigint NOT NULL, -- grows whenever another version begins to retire
    n bigint NOT NULL,
    at bigint NOT NULL,
    PRIMARY KEY (kind, caller, who)
) WITH (fillfactor = 50);

-- These two tables hold the runtime state of the replicas. Backups do not contain them.
CREATE TABLE report (kind text, replica text, at bigint NOT NULL, value bytea NOT NULL, PRIMARY KEY (kind, replica)) WITH (fillfactor = 50);
CREATE TABLE shared (name bytea PRIMARY KEY, revision bigint NOT NULL, value bytea NOT NULL, expires bigint NOT NULL) WITH (fillfactor = 50);
