// Package rotation moves all machines from one version of a shared setting to the next.
// There are three shared settings (see SharedSetting): the gate token, the plane's URL and the trust
// roots. One engine takes each of them through four steps:
//
//	widen   every running plane accepts the old and the new value
//	roll    machines are told about the new version in the responses to their check-ins
//	prove   the plane waits until nobody has used the old value for longer than the slowest interval
//	narrow  the plane refuses the old value, verifies the refusal, and erases the value
//
// The engine can be killed at any time, steps can be repeated, and two users can
// control it at once. State holds the decisions. Its methods are pure, and the
// store saves it. Every running plane has an Engine. The Engine does what the state requires on this
// plane, and reports the result.
//
// # The invariant
//
// A machine that can reach the plane with the value it holds can reach it at every
// later instant, with this value or with another one that it holds. Narrowing never
// locks out a known machine, unless a user excluded it with --leave. After
// narrowing, the retired value gets a 401 everywhere.
//
// # Why it holds
//
// H(m) are the values on the disk of machine m, and A(p) are the values that plane
// p accepts. P(m) is the version that m presented last. It is written durably to m's row before m gets
// its answer.
//
//   - A(p) depends only on the state (State.Accepts) and on the values that p holds. After a crash, a
//     plane therefore accepts what it accepted before. If an old deployment restores an old file, the plane
//     still refuses the retired version in it, keeps the current one, and reports the file.
//   - Machines are told about the new version only once the roll step has begun. That step begins when
//     every live plane has reported that it accepts both values, so the next plane that a machine asks
//     accepts both. A plane that starts later reads the same state before it listens, and does not
//     start without the values.
//   - m stores a new value next to the old one and fsyncs it before it presents it.
//     It drops the old value only after the new one was accepted. So H(m) always
//     contains P(m). While both values are accepted, it does not matter which one m
//     presents, or whether an answer is lost.
//   - The decision to narrow is made in one transaction. It needs two facts: no row has P(m) ≠ target,
//     except those of excluded machines, and the last use of the old value is long enough ago. By the
//     previous point, every other machine holds the target. If m checks in the same instant, it
//     presents the old value once more at most, is refused, and presents the other value that it holds.
//   - P(m) becomes the old version again only if m presents the old value again,
//     for example after its disk was reverted to a snapshot. If this happens before
//     narrow, m prevents narrowing again. If it happens later, or if m was asleep
//     or excluded, m can still fetch the setting, because that needs a working
//     credential but no gate token. It asks for the version that it has, learns the
//     number of the current version, fetches that, and is accepted again at the
//     next check-in. So being refused costs m one interval, and m is never lost.
//   - First, the decision to narrow is made durable. Then each plane changes what
//     it accepts in memory and verifies that it refuses the retired value. The
//     value is erased from files only when all planes have done this. After a crash
//     between two of these actions, the later ones are repeated. The value that the
//     proof needs stays on disk until the proof is recorded.
//   - A version number never stands for two values, not even after an abort. State.HighestVersion
//     only grows, and the state contains the digest of each accepted value.
//
// # Replicas
//
// A replica that is silent for ReplicaTTL no longer holds up a step. This is safe, because a
// replica reads the state again before it refuses a value (Engine.CatchUp), and gets missing values
// from the others (Follower). See package replica.
//
// # Going back
//
// An abort before narrow swaps the roles of the two values. The same engine then
// rolls machines back to the old value, counts uses of the new value, and finally
// refuses and erases it. A drill does this on purpose in every run, and names the
// machines that did not take part.
//
// # Crash points
//
//   - After Start, before the new value is written: the value is created again. Its
//     digest is not in the state yet, so it was never accepted.
//   - After it is written, before its digest is in the state: the engine finds the
//     file and records its digest.
//   - In roll and prove, only rows change. Uses are counted in memory and written
//     in groups, like check-in times, so a crash can lose the last few seconds of them. The time without
//     uses (UnusedSince) therefore starts again when the store is opened. P(m), which determines whether a
//     machine blocks narrowing, is durable before each answer.
//   - In narrow, the actions that were not finished are repeated, as described
//     above. If the files were erased, but the end was not recorded, the state
//     still accepts the value in the files, and narrowing continues to its end. The
//     same holds if one file still has a second copy of that value.
//   - The command that controls the rotation can end at any time. The plane carries on with the
//     rotation. As long as there are stragglers, it stays in the roll step and lists them.
//
// If two users start a rotation at the same time, only one rotation starts, and
// both control it. The audit log shows who excluded a machine.
//
// # Limits on a compromised plane (R26)
//
//   - fleet never signs a version number above the minutes since 1970, or a URL that the user has not used, specified or
//     signed. A compromised plane therefore cannot exhaust version numbers or move another plane's machines.
//
// # What users see
//
// The plane keeps its own copy of the active gate tokens, in gate.pool or PostgreSQL. After an old file is deployed, it
// logs the next unused version number, and reports gate_reverted for a day, or until a reload or restart with a correct
// file. During prove, it counts uses of the old value by machine, or by path for unknown callers.
//
// A machine accepts a new URL only in a statement from one of its signers that names its current URL and has a higher
// sequence number than the last. The limits on an outage after an abort assume a running machine that can reach the old
// URL, and an interval of at least 30 seconds.
//
// The overview lists an outdated image until it is rebuilt or retired, and an outdated admission until its machine is
// deleted. An image without a join token is recorded only in the team directory. fleet rotate ca --status lists the tokens
// that still use an old root.
//
// After a restore with --replay-audit, the plane reports credential_revived for an undone change of a credential or its
// kind. It reports rotation_undone for the gate token, even if the rotation was still running, unless the files contain
// only the latest token. It does the same for the URL and the root if the data directory is as old as the backup.
//
// # Aborting a move
//
// A machine that has just switched to the new URL is cut off for at most two check-in intervals plus a minute, or 13
// intervals plus a minute if the new URL is down.
//
// The package must not depend on HTTP, or know what a value is used for.
//
// # Leaving a public certificate
//
// If the plane has used --tls-cert from the start, run planed ca new-root before you switch away from the public
// certificate.
package rotation
