// Package release keeps a team's releases in its depot, and leaves the orders that machines lack.
//
// # Format
//
// Everything is on the team's depot.Shelf, below releases/NAME/. A document is JSON with an SSH signature, as in a team's
// directory, under the name KIND.NUMBER.SIGNER.DIGEST. No document changes.
//
//	version  one link of the release's chain: its numbers and batch in plain text, and its work sealed for the team's key.
//	         A link is a version, a promotion of a version, new entries for some machines, or the removal.
//	verdict  that a version or promotion is good or has ended; it outlasts the batch at the plane
//	index    which links a member has left in the depot, so that the removed links and accepted losses are no gap
//	entries  some entries of --each, sealed for the team's key; NUMBER is that of the version that began the set
//	copies   some of these entries, each sealed for its machine, so that a job can pass them on without reading them
//	files    the objects of a depot.KeptFiles, as files.NUMBER.PIECE
//
// # Invariants (R53)
//
//  1. A document whose signer never had the right to write it is not read: see rights.admits. A person's key signs only
//     what a key has published that still has the right: see Release.checkNotHeld.
//  2. Only the team's signed entries choose machines and entries. The plane says who has which version. If it lies, a
//     machine gets no order, or one that it has run already or refuses.
//  3. A machine should have the latest good version that selects it (rings.go). Only results that machines have signed make
//     a version good. Only such results or a member's signature end that. Any other doubt makes the version Undecided,
//     and an undecided or held version hides the earlier ones.
//  4. The depot cannot go back unnoticed. fleet reads the plane first and the depot second, and a publisher writes in the
//     opposite sequence. A later number at the plane, on a machine or on this computer therefore means a lost document.
//     Each link names its predecessor, so a lost document in the middle shows too (lost.go). Only a full member
//     ends a gap (acceptloss.go).
//  5. A version's document is written after its files and entries. An index is written before a document is removed.
//  6. A machine never returns to an earlier entry (entrychoice.go). The machine enforces that too.
//
// # Parts
//
// A command goes through three steps. Open reads, opens and judges everything but the entries (read.go). The methods of
// Release then decide, from that data alone: whether a version is good (verdict.go), what a key may do (rights.go), and
// which machine gets which version (syncplan.go, repeat.go, retry.go, promote.go, back.go, leave.go). Their result is a
// delivery, which the sender signs and submits (send.go, newversion.go).
//
// The package must not know command lines. Package releasing connects it to them.
package release
