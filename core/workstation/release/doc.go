// Package release keeps a team's releases in its depot, and creates the orders that machines need. A release is stored
// as a series of revisions. Each is one signed change, such as publishing a version, promoting it or rolling back to
// it.
//
// # Parts
//
// A command goes through three steps, and each step is a package:
//
//	storage  reads the documents and the plane's report; it documents the format
//	history  judges versions and keys from that data; it defines the terms and the states
//	planner  decides what each machine gets; it documents the rules
//
// This package connects them, and has no rule of its own. It checks the planner's orders, and returns a Plan that accounts for
// each machine. A dry run ends there. Applying the plan signs, stores and submits (send.go, newversion.go, syncrun.go).
//
// # What the plane can distort
//
// The plane cannot read orders, so each submitter tells it the release and version. Machines read them from the signed
// order instead. A false claim by a user with the role member affects only that user's orders and machines, and the
// releases page. If a machine lies about its version, fleet release stops and names the machine to delete.
//
// A version is recorded as good only from the machines' signed results. After --detach, that happens in a later command,
// and a compromised plane can withhold the results until then.
//
// The package must not know command lines. Package releasecmd connects it to them.
//
// # Invariants (R53)
//
//  1. A document whose signer never had the right to write it is not read: see history.Rights. A member signs orders only
//     for work that its author could still sign: see history.Release.CheckNotHeld.
//  2. Only signed names and labels choose machines and their files. The plane says who has which version. If it lies, a
//     machine gets no order, or one that it has run already or refuses.
//  3. A machine should have the latest good version that selects it (history/rings.go). Only results that machines have signed make
//     a version good. Only such results or a member's signature end that. Any other doubt makes the version Undecided,
//     and an undecided or held version hides the earlier ones.
//  4. The depot cannot go back unnoticed. fleet reads the plane first and the depot second, and a publisher writes in the
//     opposite order. A later number at the plane, on a machine or on this workstation therefore means a lost document.
//     Each revision names its predecessor, so a lost document in the middle shows too (history/lost.go). Only a full member
//     ends a gap (acceptloss.go).
//  5. A version's document is written after its files and per-machine files. An index is written before a document is removed.
//  6. A machine never returns to an older per-machine file (planner/entrychoice.go). The machine enforces that too.
//
// # Plans in JSON
//
// With --json, the plan is in plan, in plans for sync, and in each machine's changes for run and label. Each action
// is install, check (restart the health check), remove (leave the release), cancel (a waiting order), unchanged or
// skipped.
//
// # A false claim by an operator
//
// A false claim about an order's release installs nothing. One by an operator, an owner or their token can however
// delay or replace the real waiting orders, and block fleet release. To recover, remove the token or cancel the false
// batch, then run fleet release sync --failed.
//
// # How to get small patches
//
//   - Pass a directory, not a .tgz. A small change alters a compressed file throughout.
//   - Give a CI key --allow-patches. Otherwise it can build patches only from versions that it uploaded itself.
//   - Leave room for both versions in your TMPDIR. fleet unpacks the earlier version there.
//   - Leave 1.25 GiB free on machines. With less, a machine starts to drop its copies. It keeps at most 4 GiB.
//
// # The role of a publisher
//
// Do not lower a publisher's role at the plane to member. Their new version could not cancel a colleague's waiting
// orders for the previous one, so a returning machine might install both.
package release
