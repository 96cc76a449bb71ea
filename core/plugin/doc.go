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
//
// # Rare cases of pinned plugins
//
//   - If an administrator pins a lower version: It may replace only the previously pinned version. Other versions
//     need --downgrade-plugin.
//   - If the plugin is a transport: A sync replaces your own copy, which keeps working until your next sync, even if
//     the pin changes or is removed.
//   - If the pin's administrator leaves: The pin stays, provided that the removing workstation has received it. A
//     theft reverts it.
//   - If the depot has lost the builds: An administrator repeats fleet plugin install --team. Backups and fleet depot
//     use include them.
//
// A new pin deletes that plugin's builds that are older than 90 days from the depot, except those that it replaces.
//
// # When a machine would lose a plugin, or get an older one
//
//   - fleet update, agentd update: It refuses, unless --remove-plugin or --downgrade-plugin names the plugin. It
//     never removes the active service manager.
//   - fleet install: It keeps the machine's agent.
//   - sh fleet-join.sh: It keeps the machine's agent, and fails if the bundle's agent is newer.
//   - an automatic update: It skips the machine. An automatic update runs only if you have the same plugin builds as
//     the machine, and a key that signs without a touch.
//
// agentd update rejects a colleague's bundle unless their key is in the machine's artifact-signers file. Run sh
// fleet-join.sh instead, or pass their key with --signed-by.
//
// # Limits of an installation
//
// fleet plugin install reads up to 1,000 files and directories, with 1 GiB in total. One plugin or archive can have
// 512 MiB.
//
// # Plugins that outlive fleet
//
// macOS does not signal a process when its parent dies, so a hung plugin or ProxyCommand can outlive a fleet that
// receives SIGKILL.
package plugin
