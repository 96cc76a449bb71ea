// Package batch decides what the commands do with orders. It turns commands and machines into signed, encrypted orders,
// and hands them to the plane as a batch. It also finds, retries, cancels and stops them.
//
// # Invariants
//
//   - Nothing is signed before every address is known or has failed, and before fleet knows which agents understand the
//     orders. Nothing is sent before everything is signed. A refusal or an untouched key therefore submits nothing.
//   - The address of a machine never comes from the plane (R37). The plane only says which agents are older. If it
//     lies, a machine refuses its order, or gets a form of it that does the same.
//   - The local record is written before the first request, so that it survives a killed fleet. It is corrected
//     afterwards, because a refused ID may belong to another command.
//   - An order for an older agent has no depot. If the depot fails, an order without files is submitted without it.
//   - A team with a chain and a depot remembers each job. teamrecord.go has the format and its invariants.
//   - Work never chooses a file of this computer, because it can come from another key. work.go has the types.
//   - Every order that the plane sends passes through Results, which verifies the machine's signature (R48).
//
// A command reads first, then decides, and then signs and sends. The decisions need no plane, depot or key: older.go says
// what an older program cannot get, text.go what an order contains, retrychoice.go which machines a retry orders, and
// adopt.go what a colleague's key may have repeated.
//
// The package must not know a command line, and opens no SSH connection itself. It takes values, returns values, and reports
// through a Printer. Package batchcmd makes a Client for a command, and package follow waits for the results.
package batch
