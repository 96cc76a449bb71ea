// Package datadir reads and creates the data directory of a plane.
//
// # Interrupted initialization
//
// Init first writes init.json, which records the options, and finishes by linking plane.json into place. Init
// never touches a directory that has plane.json. If a directory has init.json but no plane.json, Init was
// interrupted, and running it again with the same options resumes the work. The second run keeps the root key
// and certificate, because someone may already have recorded the root's pin. It recreates everything else. A
// lock prevents concurrent runs.
//
// # Files
//
//   - `plane.db`: the store, unless it is in PostgreSQL: machines, users, tokens, audit log. If it is lost, restore a
//     `planed backup`. Without one, every machine must be installed again and every user invited again.
//   - `plane.json`: URL, pin of the root, trust domain. If it is lost, the plane does not start. Restore a copy.
//   - `root.pem`: the root certificate that machines and users trust. If it is lost, restore a copy. With another
//     root, machines and users reject the plane.
//   - `root.key`: the root's private key. `--root-key-out` writes it elsewhere. If it is lost, the plane runs, but the
//     intermediate cannot be renewed. Make a new root with `planed ca new-root` before it expires. Keep this key off the host.
//   - `intermediate.pem`, `intermediate.key`: the certificate that issues all others, and its key or a `pkcs11:` URI.
//     If it is lost, the plane does not start. `planed ca renew` replaces both.
//   - `root.next.pem`, `intermediate.next.pem`, `intermediate.former.pem`, `roots.pem`: certificates that are needed
//     while the root is replaced. If it is lost, restore a copy, or start the rotation again.
//   - `presented`: whether machines have seen the plane's own certificate. If it is lost, with `--tls-cert`, older
//     agents that have pinned the root cannot connect until you start once without it.
//   - `owner.invite`: invitation of an owner. It works once, for seven days. `planed recover-owner` writes a new one.
//   - `plane.db.before-restore`: the store that the last restore replaced.
//   - `export.reserve`: holds the disk space for a compressed `planed audit export`. If it is lost, the plane makes another.
//   - `backup.json`: the time of the last nightly backup. Without it, fleet does not warn of an old backup.
//   - `backup.request`: written after a new URL or root, which makes systemd start a backup.
//   - `restored.json`: keeps users out of a restored plane (package restoremark).
//   - `postgres.json`: the path of the file with the connection string, while the store is in PostgreSQL. If it is
//     lost, start with `--postgres-dsn-file`.
//   - `migrate.lock`: the lock that a paused plane waits for.
//   - `pace.json`: the intervals that machines may still follow. If it is lost after the interval has shrunk, machines
//     can look absent until their next check-in.
//   - `clock.json`: the last time that the plane trusted its clock. If it is lost, the plane uses the time of its
//     files.
//   - `replica.key`: the key of the secrets that replicas share. If it is lost, copy it from another replica.
//   - `receipt.key`: authenticates receipts (package rollback), unless the store is in PostgreSQL. If it is lost, the plane
//     creates a new one, and cannot notice a rollback to an earlier time.
//   - `edition.json`: which shared files a replica last had. If it is lost, the replica takes the files of the others.
//   - `*.replaced`: A changed file that did not fit the files of the other replicas.
//   - `notified.json`: the states that `--notify` has reported. If it is lost, the plane reports the current states
//     again.
//   - `notified-*.json`: the same for each destination of `planed setup --for`. Backups omit them.
//   - `admin.sock`, `init.lock`, `init.json`: the socket for `planed status` and `planed backup`, a lock, and the
//     record of an unfinished `planed init`.
//
// # Files that options name
//
//   - The --gate-token-file: If it is lost, write a new one with planed gate new --version N FILE, using a higher
//     version. Machines fetch it automatically.
//   - The --audit-sink file, and its rotated files: If they are lost, a restore cannot reapply later deletions and
//     locks.
//
// A plane without server backups needs copies of these, and of plane.db, plane.json, root.pem, root.key, the
// intermediate and replica.key. With only an old copy of plane.db, a team can admit its machines again.
package datadir
