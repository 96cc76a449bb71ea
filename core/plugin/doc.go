// Package plugin finds plugins, decides which ones to refuse, and starts and stops the others.
// Every program that hosts plugins uses it: fleet-host on a workstation, and
// agentd-probes on an installed machine.
//
// The package guarantees the following:
//
//   - A plugin runs only if a lock file lists it. A plugin is a file named fleet-KIND-NAME in one of fleet's
//     plugin directories, never in PATH. The package refuses the file if anyone other than this account or root
//     can write to the file or to a directory above it. The package opens the file once and hashes it while
//     making a private copy. The hash must match the lock, and only the copy is executed (R40). One copy serves
//     many starts (see verifiedCopy), and a Pool lets one process serve many machines.
//   - Nothing hangs. Starting, calling and stopping a plugin all have deadlines. Stopping a plugin kills its
//     process group. A child process that left the group can keep the plugin's pipes open, but the package does
//     not wait for them to close (R41).
//   - Nothing is left behind. A pipe to each plugin closes when the host process exits. A plugin that uses the
//     SDK then removes its socket directory and kills its process group. On Linux, the kernel also sends SIGTERM
//     to the plugin when the thread that started it dies. This also ends a plugin that is still starting. Any
//     directory that still remains is no longer locked, so it is removed the next time a plugin starts.
//   - A failure causes one error. The error names the plugin's file and version, fleet's
//     version, and what to upgrade. A plugin is never restarted automatically.
//
// # Copies
//
// fleet executes a private copy. On a Linux workstation, it is sealed in memory. On macOS, and for the probes on a
// machine, it is kept in a directory that only the account can open, and is hashed again whenever its inode, size or
// time of the last status change differs. On macOS alone, the groups admin and wheel count as root, because their
// members can become root.
//
// First-party plugins are in the file plugins.lock next to the executable, which the build writes. Others are in the
// user's lock file, or in root's vendors.lock. A team's pin acts as a lock file once the user has agreed to it (see pin.go).
//
// The package must know nothing about SSH, the plane or what a plugin is used for.
package plugin
