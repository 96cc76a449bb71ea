// Package planeops has what the commands that ask the plane share: the connection, the signatures for changes of rights, and
// waiting for a machine's state.
//
// The package must not connect to a machine.
package planeops
