// Package attach connects the user's terminal, streams and signals to a session on a machine.
//
// Leaving does nothing to the program (R34): neither the detach key nor a closed window sends input or ends it. A pipe or a
// file gets all output from its first byte on, or the command fails. Only a terminal skips output, and says so.
//
// The package must not know how the session is created, or how its machine is reached.
package attach
