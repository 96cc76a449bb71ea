// Package backupcopy keeps copies of the server's backup on an owner's workstation, so that they outlive the server. They go
// beside the server's keys, or else into ~/fleet-backups.
//
// # Files
//
//   - `latest.backup`: the newest copy. Its modification time is when this workstation fetched it.
//   - `fetched-TIME.backup`: up to three earlier copies.
//   - `kept-TIME.backup`: a latest.backup that the user put there.
//   - `latest.backup.json`: what the server said about the newest copy, and about an unfinished download.
//   - `.backup.partial`, `.backup.lock`: that download, and the lock of the process that makes it.
//
// # Invariants (R61)
//
//   - A download replaces latest.backup only when it is complete and on the disk. If the directory has the recovery key, the
//     key must also decrypt all of it.
//   - Once a copy is a week old, there is always one at least that old. Only this workstation's clock counts, so a broken or
//     stolen server cannot replace every good copy, however many backups it offers. Likewise, the first copy after a rotation
//     stays until a later one is a week old.
//   - first.backup, and files that the package did not write, are never removed.
//   - A download leaves at least as much of the disk free as it takes.
//
// # When fleet copies
//
// Only an owner can download a backup. Commands that use the plane look for a new one at most hourly, and do not wait
// for it. The overview and rotations look immediately, and wait up to two seconds. The download continues in the
// background, and the next command resumes an interrupted one.
//
// The package must know nothing of flags, logins or processes.
package backupcopy
