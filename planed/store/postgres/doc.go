// Package postgres keeps the store of a plane in a PostgreSQL database, which several replicas share. Package
// kvstore defines the rules and the record formats.
//
// # Why replicas agree
//
//   - Replicas do not cache rows. They read the database again for every request. The same round trip verifies
//     that the server accepts writes, so no decision relies on an outdated standby.
//   - Changes take the ledger lock: they lock the only row in the "plane" table, which holds the head of the
//     audit log. They therefore run one at a time. If a replica hangs, the server ends its transaction.
//   - A change skips that lock if it affects only one machine and needs no audit entry. It writes the row only
//     if the revision has not changed since the row was read. Otherwise, it runs again with the lock.
//   - A plain check-in holds no lock between round trips. It reads the machine's row in the "seen" table, and
//     writes the row back unless another replica has changed it. In that case, the check-in starts over.
//
// # Failures
//
// A failed statement ends its transaction, and every operation in that transaction returns store.ErrStorage or
// store.ErrBusy. A transaction runs again only if the server says that it was rolled back. If the answer to a
// commit is lost, the change and its audit entries are either all stored or all discarded. The caller gets an
// error, as if its own connection had lost the answer.
//
// The store uses no advisory locks and no notifications, and its settings last for one transaction.
//
// # Load on the database
//
//   - Check-ins are grouped for up to 20 ms or 256 check-ins. One `SELECT` reads their machines, and one `UPDATE seen …
//     FROM unnest(…)` records them. If another replica wrote a row in between, that check-in runs again.
//   - The table `seen` is separate from `machine`, has fillfactor 50 and no index on the time. It also holds what bbolt
//     keeps in memory: sequence numbers, clone detection, and the machine's rate limit.
//   - A check-in with an unchanged body rewrites one row of the table `seen`, within its page, and does not wait for
//     the disk. A crash of the database can lose the check-in times of the last second. A changed body also rewrites
//     the machine's row.
//   - A long transaction, such as a backup, makes `seen` grow while it lasts. Autovacuum frees the space again.
//   - Changes with an audit entry run one after the other on the whole plane. More replicas do not make them faster.
//   - An unknown credential writes nothing. Each replica writes at most 400 requests for approval per second, and the
//     table keeps 4,096.
//   - Counting machines by presence reads one row for each machine.
//   - A gap in the heartbeats of all replicas is an outage, which does not count as silence.
//
// # Other databases
//
// CockroachDB and YugabyteDB are not tested.
//
//   - They do not change a schema in one transaction. Upgrade one replica first, and start with an empty database again
//     if the first `planed migrate` is interrupted while it creates the tables.
//   - CockroachDB allows `COPY`, which `planed migrate` uses, only for the role `admin`.
//   - YugabyteDB needs `yb_enable_read_committed_isolation=true`, and a colocated database for quick lists.
//
// # Outages
//
// Machines can retry a 503 safely: an order ID is stored only once, and a 503 is not a failed login. An approval, however,
// is delivered only once. If a replica hangs in a transaction, writes wait a few seconds until the server aborts it. A
// server that stopped because it cannot write its log needs free space and a restart. Four connections outside the pool are
// reserved for check-ins, heartbeats and changes. The tests in contrib/test/replicas simulate these failures.
//
// # Options in the connection string
//
//   - pool_max_conns=N sets each replica's pool size (default 8).
//   - search_path=SCHEMA uses an existing schema other than public.
//   - default_query_exec_mode=cache_describe avoids server-side prepared statements, for poolers such as PgBouncer
//     1.18 in transaction mode. PgBouncer also rejects search_path: set that with ALTER ROLE.
//
// # Upgrades
//
// An upgrade stops the running plane only if the new version can log in to the database. It cannot test a connection
// string that is a systemd credential.
//
// # Replicas of two releases
//
// The first upgraded replica migrates the schema, and replicas on the previous release keep working. A planed that is
// too old for the schema does not serve.
package postgres
