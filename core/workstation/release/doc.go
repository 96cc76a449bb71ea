// Package release keeps a team's releases in its depot, and leaves the orders that machines lack.
//
// # Terms
//
// A release is a chain of revisions. A revision is a version, a promotion of a version to more machines, new entries for
// some machines, or the removal of the release. Its number is the time of signing. A rollback publishes an earlier version
// under a new number. A ring is the machines that one selection chooses. A pilot is a machine that gets a version before
// its promotion. An entry is one machine's file of --each, usually a secret, and a set is the entries that were published
// together. A member has a full key, and a job has a limited key. A verdict is a signed record of a version's state, and a
// claim is a job's verdict. Each retry of a version's batch begins a new round. A mark is the name and number that
// machines see; a promotion has the mark of its version.
//
// # The life of a version
//
// A version begins as unproven. It becomes good when its canaries have signed their success; without --canary, one
// machine is enough. Each command works out the state again: facts.go collects the facts, and decideState in verdict.go
// applies the first row that fits.
//
//	    Fact                                                                  State
//	 1  the revision has no orders that could prove it                        good
//	 2  a member has recorded its end, and no retry has followed              failed or cancelled
//	 3  a later revision lists it as ended, and that verdict is missing       undecided
//	 4  a member has run fleet release keep, and no retry has followed        good
//	 5  a canary, or --max-failed machines, have signed a failure             failed
//	 6  it was never good, and a job's older program has recorded its end     failed or cancelled
//	 7  its end is reported, but no machine or member has signed that         undecided
//	 8  its canaries have signed their success                                good
//	 9  a present member has recorded that it is good                         good
//	10  only a former member says it is good, and the results are gone        good, but held
//	11  it seems to have been good, and the proof is lost                     undecided
//	12  none of these                                                         unproven
//
//	State      A new machine gets       The state ends with
//	unproven   the version before it    the results of the canaries, or a cancellation
//	good       this version             signed failures (row 5), a cancellation, or the loss of its proof (row 11)
//	failed     the version before it    a retry
//	cancelled  the version before it    a retry
//	undecided  nothing                  fleet release keep, a member's cancellation, or a retry
//
// With the verdict of row 9, a version no longer needs its canaries. Commands record that verdict before they delete a
// machine or remove a trusted key (record.go). fleet team rm --distrust does not, so a version that only the removed key
// has recorded must be proved again.
//
// A promotion has a state of its own, but is good only while its version is good.
//
// Held is not a state. A version in any state is held while its work, its verdict or its entries rely on a key that has
// lost the right to write them (held.go). A machine that should have a held version gets nothing, until an administrator
// keeps that version or somebody replaces it.
//
// # What a machine gets
//
// A machine should have the latest good version that selects it (rings.go). With that version it gets the latest entry for
// its name or for one of its labels, from the sets that the version may use (entrychoice.go, entrylabels.go). If the version
// has entries and the machine has none, the machine gets no order. A frozen machine keeps its version, if it has one
// (freeze.go). An unconfirmed machine is not selected by its name, and gets no version that has secrets (obstacle.go).
//
// # Format
//
// Everything is on the team's depot.Shelf, below releases/NAME/. A document is JSON with an SSH signature, as in a team's
// directory, under the name KIND.NUMBER.SIGNER.DIGEST. No document changes.
//
//	version  one revision of the release's chain: its numbers and batch in plain text, and its work sealed for the team's key
//	verdict  that a version or promotion is good or has ended; it outlasts the batch at the plane
//	index    which revisions a member has left in the depot, so that the removed revisions and accepted losses are no gap
//	entries  some entries of --each, sealed for the team's key; NUMBER is that of the version that began the set
//	copies   some of these entries, each sealed for its machine, so that a job can pass them on without reading them
//	files    the objects of a depot.KeptFiles, as files.NUMBER.PIECE, and of a revision's patch, as files.NUMBER.patch-PIECE
//
// # Invariants (R53)
//
//  1. A document whose signer never had the right to write it is not read: see rights.admits. A member signs orders only
//     for work that its author could still sign: see Release.checkNotHeld.
//  2. Only the team's signed entries choose machines and entries. The plane says who has which version. If it lies, a
//     machine gets no order, or one that it has run already or refuses.
//  3. A machine should have the latest good version that selects it (rings.go). Only results that machines have signed make
//     a version good. Only such results or a member's signature end that. Any other doubt makes the version Undecided,
//     and an undecided or held version hides the earlier ones.
//  4. The depot cannot go back unnoticed. fleet reads the plane first and the depot second, and a publisher writes in the
//     opposite sequence. A later number at the plane, on a machine or on this computer therefore means a lost document.
//     Each revision names its predecessor, so a lost document in the middle shows too (lost.go). Only a full member
//     ends a gap (acceptloss.go).
//  5. A version's document is written after its files and entries. An index is written before a document is removed.
//  6. A machine never returns to an earlier entry (entrychoice.go). The machine enforces that too.
//
// # Parts
//
// A command goes through three steps. Open reads, opens and judges everything but the entries (read.go, cache.go, readevidence.go). The methods of
// Release then decide, from that data alone: whether a version is good (verdict.go), what a key may do (rights.go), and
// which machine gets which version (syncplan.go, repeat.go, retry.go, promote.go, back.go, leave.go). Their result is a
// delivery. The sender checks its orders, and returns a Plan that accounts for each machine (plan.go). A dry run ends
// there. Applying the plan signs and submits those orders (send.go, newversion.go, syncrun.go).
//
// The package must not know command lines. Package releasing connects it to them.
package release
