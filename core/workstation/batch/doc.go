// Package batch turns a command and a set of machines into signed, encrypted orders, and submits them to the plane as a
// batch. It also finds, retries, cancels and stops orders.
//
// # Invariants
//
//   - fleet signs nothing until it has looked up every machine's encryption key and knows which agents support the orders.
//     It sends nothing until every order is signed. So if the user declines, or never touches the security key, nothing is
//     submitted.
//   - fleet never takes a machine's encryption key or audience on the plane's word (R37). Otherwise the plane could
//     substitute its own key and read the orders.
//   - fleet does believe the plane about which agents are old. A lie there is harmless: the machine either refuses its
//     order, or gets an older form of it with the same effect.
//   - The local record of a batch is written before the first order is sent, so that it exists even if fleet is killed. It is
//     corrected afterward, because the plane may refuse an order whose ID already belongs to a different command.
//   - Orders for agents that predate batches never use the depot. If the depot is unavailable, orders that transfer no files
//     are still submitted, and their output stays on the machines.
//   - In a team with a chain and a depot, each Job is also recorded in the depot, so that colleagues can see and retry it.
//     See teamrecord.go.
//   - A stored command can never make fleet read a local file, because someone else may have written it. See work.go.
//   - Every order that the plane returns passes through VerifyingClient, which verifies the machine's signature (R48).
//
// A command first reads, then decides, and then signs and sends. The decisions need no plane, depot or key: older.go decides
// what an old agent or plane cannot handle, text.go what an order contains, retrychoice.go which machines a retry covers,
// and adopt.go which of a colleague's commands may be retried.
//
// This package must not depend on the command line, and opens no SSH connections itself. It prints only through a Printer.
// Package batchcmd creates a Client for a command, and package follow waits for the results.
//
// # Expiry warnings
//
// Outside a team, fleet learns a job's --until date from the machines' reports. It checks the first 100 machines, and 16
// keys on each.
//
// # Who deletes uploads
//
// Uploads are deleted early only when fleet runs. Without a team, only the uploading workstation can delete them, so
// a CI job that discards its home directory should wait for its batch. In a bucket, your lifecycle rule deletes them.
package batch
