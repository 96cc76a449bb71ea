// Package attach connects the person's terminal, streams and signals to a session on a machine.
//
// The package must not know how the session is created, or how its machine is reached.
package attach
