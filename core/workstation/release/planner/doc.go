// Package planner decides what each machine gets of a release. It takes the history with the time at which it was read, and
// the machines with their signed labels and open orders. It does no I/O; entries come through the interface Sets.
//
// # Invariant (R53)
//
// A decision follows from stored facts: documents, labels, and the basis that the plane keeps with each order. After an
// interrupted command, any sync therefore decides as that command would have, and a second sync finds nothing to do.
// Summarize and Diagnose ask the same code, so fleet shows what a sync would do. Only the first batch of a revision needs
// its own command again (Unsent).
//
// # Rules
//
// Planner.Decide leaves a machine alone while its name or labels are Disputed. Otherwise it cancels a waiting order by the first
// row that fits (outdated.go):
//
//	Fact                                                                Reason
//	its version no longer selects the machine                           NotSelected
//	a member has cancelled that version, or taken it back               VersionCancelled
//	it changes a frozen machine, and is not a hotfix                    Frozen
//	the machine has lost the name or the label of its entry             ForeignEntry
//	the command has --again                                             Asked
//	--again --each has replaced its entry, or a version has dropped it  ReplacedEntry
//	the machine's window has changed since it was signed                OtherWindow
//	a member has become the version's author                            OtherAuthor
//	the plane holds it for any other change of the name or labels       HeldByPlane
//	it waits for the health of a version that the replaced machine ran  Inherited
//
// It then adds the orders that the machine lacks (decide.go). It repeats a failed order only on request.
//
//	Fact                                                       Order                   Reason
//	no version selects the machine                             forget the release      NotSelected
//	it lacks the latest good version that selects it           that version            Behind
//	it replaces a frozen machine, and has no version           the frozen version      Behind
//	the command has --again, or --failed after a repair        its version once more   Asked
//	it lacks a replaced entry, or has a new name or label      its version once more   ReplacedEntry
//	its check has stopped, or is about to                      the check               CheckStopped, OtherAuthor
//	an expiry or a label has kept it from an unproven version  a round of that batch   Missed
//	its hotfix is outdated                                     that hotfix             Hotfix
//
// Publishing, promoting, retrying and taking back choose their own machines (publish.go, promote.go, retry.go, back.go).
// Every command ends in a Delivery, and three rules apply to each:
//
//  1. A machine gets only the current entry of its name or its present labels, or else no order (entrychoice.go, moves.go).
//  2. A freeze and a window hold, except in a first set-up. The preview names each override (freeze.go).
//  3. The order of a version that is unhealthy everywhere waits, unless it is urgent, a repair, or for the replacement of
//     a machine that ran the version (health.go).
package planner
