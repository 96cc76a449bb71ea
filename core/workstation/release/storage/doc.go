// Package storage reads releases from the depot and the plane, and signs and stores their documents. It must not decide
// what a machine gets.
//
// However long the history, loading the releases takes four requests: the plane's report, the depot's listing, any
// uncached documents, and the batches that can still affect a version's state. If a version's results are inconclusive,
// fleet also fetches its orders. It reads the per-machine files in use to detect a renamed or relabeled machine that holds
// an old secret.
//
// # Format
//
// Everything is on the team's depot.Shelf, below releases/NAME/. A document is JSON with an SSH signature, as in a team's
// directory, under the name KIND.NUMBER.SIGNER.DIGEST. No document changes.
//
//	version  one revision of the release's chain: its numbers and batch in plain text, and its work encrypted with the team key
//	verdict  that a version or promotion is good or has ended; it outlasts the batch at the plane
//	index    which revisions a member kept, so that pruned revisions and accepted losses do not count as gaps
//	entries  per-machine files from --each, encrypted with the team key; NUMBER is the revision that created the set
//	copies   those files, each encrypted for its machine, so that a job can pass them on without reading them
//	files    the objects of a depot.ShelfArchive, as files.NUMBER.PIECE, and of a revision's patches, as files.NUMBER.patch-N-PIECE
//
// A patch for later orders has no document. It is stored as patch-RANDOM-PIECE, and expires with those orders.
package storage
