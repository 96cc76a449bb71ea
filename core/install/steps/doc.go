// Package steps reads and changes an installation of agentd with shell scripts. A workstation runs these steps over SSH
// (see package install, which also says why each of them can be repeated). A machine runs them on itself (see Local).
//
// The state of a command has three parts. Each part knows only those before it:
//
//   - A Connection reaches the machine. It decides who holds the lock and how an archive travels.
//   - An Installation is one data directory on that machine, with its versions, its service and its agent.
//   - An operation is what the user asked for. It calls the methods of the installation in order, and records its
//     steps in a Progress.
//
// Every machine carries this package, so it must not know SSH, the plane's client, or the state of a workstation.
package steps
