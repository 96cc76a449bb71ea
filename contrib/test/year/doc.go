// Package year plays a year of a small team, to find the faults that lie between features. It has only tests.
//
// A seed draws the events (events_test.go). After each few of them, a user types `fleet` and follows its hints as
// printed, until nothing needs attention (hints_test.go).
//
// # Invariants
//
//  1. A few commands make fleet content, and each of them works as printed.
//  2. A hint takes away no machine, user, release or secret, unless it has said so.
//  3. If fleet is content, the model is too (model_test.go): each machine that is on has its version and its own secret, and
//     no machine obeys a removed key.
//  4. Opening a restored server installs nothing. A machine keeps a lost version until a later one selects it, and the
//     other machines get the versions of the backup.
//  5. The dry run of a release command names exactly the orders that the command submits (dryrun_test.go).
//  6. A slip changes no machine, unless fleet has warned of that change (slips_test.go).
//  7. A machine keeps its version while it is frozen or its window is closed, and fleet stays content (restrictions_test.go).
//
// # What is real
//
// The command line, the plane and the depot are the real ones, with TLS and their files. A machine has the agent's
// packages for joining, credentials, check-ins, signers, orders, releases, health and uploads. It starts no process: the
// simulation acts out the few scripts of the story (sessions_test.go). There is no SSH, and no relayed connection.
//
// Everything runs in one bubble of testing/synctest, on a network in memory. Servers and machines stand still while days
// pass, because their timers would take most of the test's time.
//
// A seed fixes the events, but not the sequence in which machines check in, or the exact request at which a command is
// killed. The invariants must hold for each of them.
package year
