// Package complete finds the words that the shell offers for machines, labels, sessions and paths.
//
// # Remote names
//
// Sessions, workspaces and `MACHINE:PATH` complete only while a shared connection is open, because connecting might
// prompt for a security key.
//
// The package must not open an SSH connection or print an error.
package complete
