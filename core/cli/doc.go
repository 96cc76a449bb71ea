// Package cli is the program fleet-host, which runs every command of fleet. It has the table of commands, and the few
// commands about fleet itself.
//
// Each package below this one has the commands of one subject. A command is the file of its name: fleet order retry is
// order/retry.go, and fleet person add is people/personadd.go. These packages read flags and print results. The packages
// below core/workstation make the decisions.
//
// The tests of a command lie beside it. The tests here are about all commands at once.
//
// # Details that the manual omits
//
//   - If a user types a command that would ignore pending input, fleet asks whether to continue. For one machine, it asks
//     only about a redirected file.
//   - If exec's --timeout expires while the connection is down, fleet spends up to ten more seconds trying to kill the
//     command.
//   - After an interrupted cp, the activity record shows finished sources as ok and those in transit as failed, and has
//     no entry for unsent ones. A download is finished once the receiver has confirmed it, and a finished source may
//     still await its flush.
//   - If the plane ends a job's login during a command, for example because the key has too many, the job logs in again,
//     once.
package cli
