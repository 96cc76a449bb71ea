// Package release keeps a team's releases in its depot, and leaves the orders that machines lack.
//
// # Format
//
// Everything is on the team's depot.Shelf, below releases/NAME/. A document is JSON with an SSH signature, as in a team's
// directory, under the name KIND.NUMBER.SIGNER.DIGEST. No document changes.
//
//	version  one version: its name, number and batch in plain text, and its work sealed for the team's key
//	verdict  that somebody has seen the version become good or fail; it outlasts the batch at the plane
//	entries  some entries of --each, sealed for the team's key; NUMBER is that of the version that began the set
//	copies   some of these entries, each sealed for its machine, so that a job can pass them on without reading them
//	files    the objects of a depot.KeptFiles, as files.NUMBER.PIECE
//
// # Invariants (R53)
//
//  1. A person's key signs only what a key has published that still has the right to: see Release.checkNotHeld. No text is parsed
//     unless its signature is correct, and no sealed part is opened unless the team knows the signer.
//  2. Only the team's signed entries choose machines and entries. The plane says who has which version. If it lies, a
//     machine gets no order, or one that it has run already or refuses.
//  3. Catching up gives only the last good version. A version is proved only by results that its machines have signed,
//     for an order whose ID contains its number.
//  4. The depot cannot go back unnoticed. fleet reads the plane first and the depot second, and a publisher writes in the
//     opposite sequence. A later number at the plane, on a machine or on this computer therefore means a lost document.
//  5. A version's document is written after its files and entries, and removed before them.
//
// # Parts
//
// A command goes through three steps. Open reads, opens and judges everything but the entries (read.go). The methods of
// Release then decide, from that data alone: whether a version is good (verdict.go), what a key may do (rights.go), and
// which machine gets which version (syncplan.go, repeat.go, retry.go, back.go). Their result is a delivery, which the
// sender signs and submits (send.go, newversion.go).
//
// The package must not know command lines. Package releasing connects it to them.
package release
