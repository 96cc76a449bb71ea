// Package install installs agentd on a machine over SSH and admits the machine to the
// plane. It has ten steps: connect, host-key, platform, admit, upload, verify,
// credential, service, first-check, match.
//
// An install can be interrupted anywhere and run again (R6). This always ends in a
// correct state, for these reasons:
//
//   - Every step looks for its own result, on the machine or on the plane. The installer does
//     not store its progress. It skips a finished step because the result of the step exists.
//   - The installation ID, the version directory, the credential and the service files are
//     complete before a rename or a hard link gives them their final names.
//   - The installation ID is created once, with a hard link, which cannot replace an existing file, so two
//     installers use the same ID. The plane has at most one machine record per installation ID, so they also
//     get the same machine.
//   - The installer creates the secret and sends its digest to the plane first. If the secret
//     is then lost before it reaches the machine, the credential has never worked, and the next
//     install replaces it. If the secret arrived and worked, the plane answers `living`, and
//     the credential step is skipped.
//   - A lock prevents two installers from working on one machine at the same time. The lock
//     belongs to a shell on the machine that ends with the SSH connection. When this shell has
//     ended, the lock is free.
//
// An uninstall also finishes a removal that a user began by deleting the agent's directory: it removes the leftover
// service and the machine's record. If the plane still gets check-ins, the agent may run on another host, so it removes
// nothing (agent_elsewhere).
//
// The secret is sent only on the standard input of SSH (R1).
//
// The state of a command has three parts: a connection, an installation and an operation. Package steps has the first
// two, and everything that an operation does on the machine. This package adds the SSH connections, and the operations
// that need the plane or the user's links. Each has a file of its name: install.go, update.go, rollback.go,
// uninstall.go.
//
// The package knows nothing about command lines and terminals, or about how plugins are
// found and started. Env provides these.
//
// Installing or joining enables systemd lingering if polkit or sudo allows it. At a terminal, a join script or a single-host
// install prompts for the sudo password, except with --yes or --json. Otherwise it prints the command to run.
//
// # Which machine --replace deletes
//
// The old machine must belong to the user or the team, and normally has the same name and SSH destination. In a team,
// the destination can differ if the old machine no longer runs. Users can also replace a machine of their own that no
// longer runs and has no SSH link.
//
// # A lost connection
//
// If an install loses its connection, its lock can persist for 15 minutes. The error explains how to release it
// sooner.
//
// # Hosts that fleet refuses
//
//   - An install fails with ForceCommand internal-sftp, the shell nologin, MaxSessions 0, a read-only ~/.config, or
//     less than 96 MiB free.
//   - It also fails if the home directory is missing, read-only or noexec. --scope system installs elsewhere.
//   - --sudo and fleet setup fail if the basic tools are outside /usr/bin and /bin, as on NixOS.
//
// # Unusual hosts that work
//
//   - fish, tcsh, zsh, mksh or busybox ash; noisy start-up files; a ForceCommand that runs the requested command
//   - no SFTP, MaxSessions 1, low MaxStartups, only IPv6, hidepid, an account named DOMAIN\name
package install
