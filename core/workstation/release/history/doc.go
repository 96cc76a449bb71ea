// Package history models what a team has signed about a release. From that, it derives the state of each version, the
// rights of each key, and what the depot must keep. It does no I/O.
//
// # Terms
//
//   - A version is what a user publishes and machines install, such as app=v2. Its work is the command that it runs,
//     with its scripts, files and options.
//   - A revision is one signed change to a release: publishing a version, promoting it to more machines, replacing
//     per-machine files, or removing the release. Its number is the time of signing, in milliseconds. One version can
//     have several revisions: a rollback to v1 publishes v1 again, under a new number. Where the difference does not
//     matter, "version" also stands for the revision that published it.
//   - A version has ended if it failed or was cancelled.
//   - A mark is the name and number that identify a version to machines. A promotion has the mark of its version.
//   - A ring is the machines that one selection chooses. A pilot is a machine that gets a version before its promotion.
//   - An entry, in identifiers, is a per-machine file: what one machine gets from --each, usually a secret. A set is
//     the per-machine files that were published together, and has the number of the revision that created it.
//   - A member has a full key and the team key. A job has a limited key, and cannot decrypt releases.
//   - A verdict is a signed record of a version's state. A claim is a job's verdict.
//   - A round is one attempt at a version's batch. Each retry starts a new round.
//   - A hotfix is a version that a user sends to a frozen machine by naming that machine.
//   - A gap is a revision that is known to have existed, but is missing from the depot. An index is a member's signed
//     record of which revisions are missing on purpose.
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
// Held is not a state. A version in any state is held while its command, its verdict or its per-machine files rely on a
// key that has lost the right to write them (held.go). A machine that should have a held version gets nothing, until an
// administrator keeps that version or someone replaces it.
package history
