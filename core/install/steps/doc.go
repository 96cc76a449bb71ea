// Package steps reads and changes an installation of agentd with shell scripts. A workstation runs these steps over SSH
// (see package install, which also says why each of them can be repeated). An order and a join run them on the machine
// (see LocalMaintainer).
//
// The state of a command has three parts. Each part knows only those before it:
//
//   - A Connection reaches the machine. It decides who holds the lock and how an archive travels.
//   - An Installation is one data directory on that machine, with its versions, its service and its agent.
//   - An operation is what the user asked for. It calls the methods of the installation in order, and records its
//     steps in a StepRunner.
//
// # Service files
//
// A power failure during a change of the service files could leave a service that does not start. Until the change is
// complete, the old plugin therefore registers a second service, fleet-recovery, which restores the old files after a
// crash or at the next boot. If the guard rolls the agent back, the previous version restores its own files when it starts.
//
// The machine keeps the old files, and reports service_outdated, in these cases:
//
//   - An administrator edited a file that the new version changes.
//   - A system service runs as a non-root account. Root does not trust a plugin that this account can replace.
//   - The change came by order, and no recovery service can start at boot, as with plain without cron.
//   - A file's directory is read-only.
//   - A restart would kill running sessions, because the plugin does not set SparesSessions.
//
// It does not warn if only fleet's header comment or the task limit differs.
//
// Every machine carries this package, so it must not know SSH, the plane's client, or the state of a workstation.
//
// # Which plugin runs
//
// A rollback uses the machine's earlier plugin, and the installer's if that fails. Over SSH, a system service under a non-root
// account is always rolled back with the workstation's.
//
// fleet uninstall needs the machine's service manager plugin. If the workstation does not have it, fleet uses the
// machine's copy, but never runs a non-root account's copy as root.
//
// admit --replace and install --replace name the old machine's plugins that the new one is missing. A rollback
// restores the previous agent with its plugins, and names those that changed.
package steps
