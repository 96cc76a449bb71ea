// Package replica lets several planed processes act as one plane. Each process has a data directory
// of its own. They talk to each other only through records in the store.
//
// # Invariants
//
//   - Somebody who reads the database learns no secret. Records are sealed with a key that is only in
//     the data directories (Board). A replica of another plane cannot open them, and does not start.
//   - An outdated data directory changes nothing on the plane. Its replica takes the plane's files
//     (Files), and the plane's gate tokens (gate.Shared).
//   - A replica never refuses a request because its knowledge is outdated. It keeps the states of the
//     rotations in memory, and reads them every second. Before a refusal that depends on these states,
//     the API reads them again (Member.Refresh). If that fails, the answer is 503.
//   - A replica that has not read and written the store for ten seconds answers nothing but 503
//     (Member.Ready). It can therefore not accept retired material for longer.
//
// None of these depends on knowing which replicas are alive. That knowledge only decides how long a
// rotation waits, and which replica sends notifications (Duty).
//
// The package must not know HTTP or a kind of store.
package replica
