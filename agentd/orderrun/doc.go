// Package orderrun carries out an order that is more than one command: it brings the order's files, runs its phases, and
// packs the files to fetch. The carrier is a process of its own in the order's session, in place of the command. It
// therefore uses none of agentd's memory, goes on while agentd restarts, and has one output for all phases.
//
// # Invariants
//
//  1. The command starts only after all files and scripts are on the disk, and each object has the hash that the signed
//     order names. Otherwise the order ends with ExitNotRun. The time limit begins with the command. A kept archive,
//     and the result of a patch, count only if they have the hash of the order's whole archive.
//  2. The command starts at most once. The undo starts at most three times, and only if the command may have started.
//  3. An order with wire.Order.Phases has the exit code 0 only if its command has exited with 0, and the machine has
//     then reached the plane, passed the verification and kept passing it for the soak, all without a boot or a sleep.
//     It has reached the plane again after the soak, each time from a new process (see wire.PathOrderReach).
//  4. Such an order goes on after any process is killed and after any boot, until it has a result.
//  5. The files to fetch are packed before the session ends, so a later order cannot change them. The archive appears
//     as a whole and never changes after that end, which lets package outputupload continue at any object.
//  6. Fetching does not change the exit code of a command. A missing file gives a warning, or fails an order that only
//     fetches. The archive itself says what is missing from it.
//
// # Phases
//
//	download → script → (reboot) → verify → (soak) → success
//	              └─────────┴─────────┴────────┴──→ undo → (undo_reboot) → undo_verify → undone
//
// A failure during the undo or after it ends the order as undo_failed. Without an undo, a failure ends it as unverified.
// An order without wire.Order.Phases has only the download. It then becomes an ordinary session (shim.ClearUnfinishedAndNotify).
//
// # Why the order goes on
//
// The session is on the disk before the journal records it, and counts as running until shim.ResultFile exists (see
// shim.IsUnfinished). If the carrier ends earlier, its whole job is ended, and agentd starts a new carrier. That one reads
// shim.PhaseFile, which is replaced as a whole before each step that must not be repeated freely:
//
//   - No start of the script is recorded: nothing has been changed. The download continues at the byte.
//   - A start of the script or the undo is recorded, and shim.Step has a result: the order goes on with that result.
//   - A start is recorded without a result: the script counts as cut off and is undone. The undo starts again.
//   - A reboot: it is over if the boot differs from the one in which the script started.
//   - A verification or a soak: both begin again. The third boot counts as a failure.
//
// If the disk refuses the state, the script does not start and no reboot is requested, because the next carrier would
// repeat them. Everything else goes on from memory, so a script that fills the disk is still undone.
//
// # Details of the phases
//
//   - The plane is reached from a new process, which reads the DNS settings, trust store, proxy and agent files again.
//   - Of the soak's output, only that of a failed attempt is kept, up to the last 64 KiB of each stream.
//   - A request to stop also ends a wait for a dead network share, and so does the time limit, which applies to each wait
//     before the command separately. The step then counts as not started.
//   - A time limit kills the processes of its own script, but not those that an earlier phase left behind.
//   - After the undo of a release that has no previous health check, verification only reaches the plane.
//   - An order that expires, or whose key becomes invalid, before its command starts ends with ExitNotRun.
//   - If something keeps killing the carrier, agentd resumes the order ten times, and then marks it interrupted.
//   - Mounts or other accounts' files that an order leaves behind raise files_left. Uninstalling by order then fails until
//     root runs agentd clean.
//
// # A dead share
//
// If a network share with the order's directory stops responding before the command starts, --timeout ends the wait,
// and the command is not run. If the workspace is on the share, the order is refused with workspace_failed.
//
// A verification or an undo waits for the share, even beyond --within. The first request to stop ends a verification,
// and only a second ends an undo. In an order with a verification or an undo, the script still gets its full time
// limit after a wait.
//
// # Rare cases
//
//   - If the command fills the disk, the undo still runs, but --reboot fails.
//   - If the command schedules a reboot, verification runs after the reboot.
//   - If the machine sleeps during verification, --within and the soak restart, as they do after a reboot.
//   - If the order hangs, an interactive fleet shell still works, even though --reboot and --alone block other
//     sessions.
//   - The first fleet order cancel --running or fleet kill starts the undo, and a second aborts it.
//   - A script's #! line can have one argument and 255 bytes.
//   - The carrier waits 20 minutes for a reboot to begin.
//
// The package must know neither how the plane is reached nor how sessions are created.
//
// # Shutdown inhibitors
//
// --reboot waits up to 15 minutes for dpkg, rpm or systemd-inhibit, and then reboots anyway. Since systemd 257, doing so
// requires root or a sudoers rule for systemctl reboot --ignore-inhibitors.
package orderrun
