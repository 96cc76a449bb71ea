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
//
// # Updates of unusual services
//
// A system service under a non-root account cannot change or restore its own files. Update it over SSH, with
// passwordless sudo and the same plugin version on your workstation. If that is interrupted and the agent stays down,
// run fleet update MACHINE again.
//
// After systemctl disable --now, fleet update and fleet rollback change nothing and report stopped. A disabled agent
// that is still running is updated, and stays disabled. fleet install or a join script enables it again. fleet does
// not detect launchctl disable.
//
// If an update with --overwrite-service-files fails, fleet restores your edits, unless the agent was already down.
// After a rollback, you may have to copy them from service-backups/ in the agent's data directory.
//
// # Routes to the steps
//
//   - For SSH, the files come from core/install, and the steps are run by the workstation.
//   - For an order, the files come from agentmaint.UpdateScript, and the steps are run by the arriving version, or
//     the installed one for a downgrade or rollback.
//   - For a join script, the files come from agentd/enroll, and the steps are run by the newer of the arriving and
//     the installed version.
//   - For agentd update, the files come from the user, and the steps are run by the installed version.
//
// Activation starts a service and awaits its first check-in, and update.go replaces a running version. Both switch
// through VersionChange. Each route brings its own credential and signers. The SSH steps stay on the workstation, because
// root's service files for another account, and the removal of a broken agent, need them there.
package steps
