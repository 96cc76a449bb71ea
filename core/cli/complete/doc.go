// Package complete finds the words that the shell offers for machines, labels, sessions and paths.
//
// The package must not open an SSH connection or print an error.
package complete
