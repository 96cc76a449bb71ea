// Package replica lets several planed processes act as one plane. Each process has its own data directory.
// The processes communicate only through records in the store.
//
// # Invariants
//
//   - Reading the database reveals no secret. Records are encrypted with a key that exists only in the data
//     directories (see Board). A replica of another plane cannot decrypt the records and does not start.
//   - An outdated data directory changes nothing on the plane. The replica overwrites it with the current
//     files (see Files) and gate tokens (see gate.Shared).
//   - A replica never refuses a request based on stale state. It caches the rotation states and reloads them
//     every second. The API also reloads them before any refusal that depends on them (see Member.Refresh).
//     If the reload fails, the answer is 503.
//   - A replica that has been unable to read or write the store for ten seconds answers every request with
//     503 (see Member.Ready). It therefore accepts retired material for at most ten seconds.
//
// These invariants do not depend on knowing which replicas are alive. That knowledge only decides how long a
// rotation waits, and which replica sends notifications (see Duty).
//
// The package must not know about HTTP or any particular store implementation.
package replica
