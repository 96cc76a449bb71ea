// Package replica lets several planed processes act as one plane. Each process has its own data directory.
// The processes communicate only through records in the store.
//
// # Invariants
//
//   - Reading the database reveals no secret. Records are encrypted with a key that exists only in the data
//     directories (see SharedState). A replica of another plane cannot decrypt the records and does not start.
//   - An outdated data directory changes nothing on the plane. The replica overwrites it with the current
//     files (see FileSyncer) and gate tokens (see gatetoken.SharedSetting).
//   - A replica never refuses a request based on stale state. It caches the rotation states and reloads them
//     every second. The API also reloads them before any refusal that depends on them (see Instance.WaitUntilCurrent).
//     If the reload fails, the answer is 503.
//   - A replica that has been unable to read or write the store for ten seconds answers every request with
//     503 (see Instance.Ready). It therefore accepts retired shared settings for at most ten seconds.
//
// These invariants do not depend on knowing which replicas are alive. That knowledge only decides how long a
// rotation waits, and which replica sends notifications (see Election).
//
// # Shared secrets
//
//   - nonces for logins, changes of rights and security-key touches: Their HMAC key is derived from `replica.key`. The
//     database records each use, so a signature works once on the whole plane.
//   - tokens of web forms: Their HMAC key is derived from `replica.key`.
//   - TLS ticket keys: They are random, change every 12 hours, and are removed 12 hours later. The listener for mutual
//     TLS resumes no sessions, so it verifies each certificate.
//
// If the secondary gate token file is missing at startup, the replica restores it. To retire that token, remove the
// file and reload the replica, or run `fleet rotate gate`.
//
// After `planed restore`, the database has no shared files. Start a replica with up-to-date files first. After a
// restore or a move back to `plane.db`, `--notify` reports the current states again.
//
// # Rollbacks
//
// Replicas and the --audit-sink file remember their latest audit entry. Agents and workstations keep a receipt, which the
// plane verifies with receipt.key, or on PostgreSQL with a key that the replicas share. A machine gets a fresh receipt when
// one of its orders is cancelled. A witness must have seen a lost entry, so a sink on the snapshot's own disk reveals
// nothing. A sink with lost entries is preserved as FILE.before-restore.N.
//
// New orders are never held. planed recover-rollback replays the lost removals, locks, rotations and cancellations, keeps
// the changes made since the rollback, and closes the held orders with plane_restored.
//
// # Status
//
// planed status shows a replica as serving, waiting for the database, stopped, or silent after 30 seconds without a report.
// It also reports replicas whose --require-touch or --gate-token-file differ. planed audit prune keeps the entries that a
// listed replica has not copied to its sink. Wrong approval codes are counted across replicas. The file `presented`, which
// records whether machines have seen the plane's own certificate, is not shared.
//
// # If replica.key leaks
//
// Stop all replicas, run DELETE FROM shared in the database, and delete replica.key on every host. Start the replica
// that ran last, and copy its new key to the others. Then replace the root and intermediate certificates and the gate
// token.
//
// # What replicas do not share
//
//   - The root's private key, and keys in a PKCS #11 token: Replicas share only a token's URI, so every host needs access
//     to the token.
//   - --audit-sink: Each sink receives the whole log, so give each replica its own file.
//   - Rate limits on failed logins and user changes: Three replicas allow three times as many.
//   - --tls-cert, --tls-key, owner.invite: Install certificates on each host. An invitation is on the host where you
//     created it.
//
// The package must not know about HTTP or any particular store implementation.
package replica
