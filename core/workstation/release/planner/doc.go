// Package planner decides which orders each machine needs for a release. Its input is a history.Release, which includes
// the machines with their signed labels and open orders. It does no I/O, and reads per-machine files through the EntrySets
// interface.
//
// Package history defines the terms. In short, a version is what machines install, such as app=v2, and a revision is
// one signed change to the release, such as publishing, promoting or rolling back to that version. An entry is a
// per-machine file, and a set is the per-machine files that were published together with one --each.
//
// # Invariant (R53)
//
// Every decision follows from stored facts: the release's documents, the labels, and the basis that the plane stores
// with each order (see outdated.go). So if a command is interrupted, the next sync reaches the same decisions, and a
// second sync finds nothing to do. Summarize and AddSyncObstacles run the same code, so fleet shows what a sync would do. The
// one exception is a revision's first batch, which only the original command can submit (see UnsentRevision).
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
//	it has a new ID, and is frozen or its update is delayed    its former version      Behind
//	the command has --again, or --failed after a repair        its version once more   Asked
//	it lacks a replaced entry, or has a new name or label      its version once more   ReplacedEntry
//	its check has stopped, or is about to                      the check               CheckStopped, OtherAuthor
//	an expiry or a label has kept it from an unproven version  a round of that batch   Missed
//	its hotfix is outdated                                     that hotfix             Hotfix
//
// Publishing, promoting, retrying and rolling back choose their own machines (publish.go, promote.go, retry.go,
// back.go). Every command produces a Delivery, and three rules apply to all of them:
//
//  1. A machine gets only the current per-machine file for its name or its current labels. If there is none, it gets no
//     order (entrychoice.go, moves.go).
//  2. Freezes and windows apply, except during a machine's initial setup. The preview lists each override (freeze.go).
//  3. If a version's health check fails on every machine that has it, its orders wait. The exceptions are urgent orders,
//     repairs, and orders for the replacement of a machine that ran the version (health.go).
//
// A device that is admitted again and has a window reinstalls its former version immediately, to get its new per-machine file,
// and updates during the window (former.go). If the depot no longer has that version, it keeps the old file until then.
//
// Patches are built for at least 64 KiB of files, from the three most common versions on the target machines (ChoosePatchBases).
// More are built later if a returning machine needs one.
//
// # A device that is admitted again
//
// A device that returns under its old name still runs the right software, so fleet.freeze and fleet.window apply to
// its updates. Suppose that a till ran v1, and its ring is now at v2. With either label, it reinstalls v1
// immediately, and gets v2 when the label allows. If a restore lost v1, fleet reports that instead of downgrading the
// till.
//
// A device counts as new, and gets its ring's version immediately, if it returns under another name, from another
// team, or in a ring that never had its version. Orders that are queued before it joins, as with fleet admit
// --with-each, also treat it as new.
//
// # Ambiguous names
//
// A release for gw follows that machine's renames, and goes to its replacement. If the machine is deleted instead, the
// next machine with its last name gets the release.
//
// If a user renames the machine gw, and gives another machine that name, fleet cannot tell which one a release for gw
// means. Whichever has the release keeps getting updates, but the other does not receive it. The overview prints the
// commands that settle the question.
//
// # Hotfixes and IDs
//
// To send a hotfix to a frozen machine, publish to its exact name, not a pattern. If that order expires, rerun the
// command, because release sync does not renew it. To revert the hotfix, run fleet release back till kiosk-3 --to v1.
//
// A name in --except follows the device too. To tie a release to one installation, publish to the machine's ID.
package planner
