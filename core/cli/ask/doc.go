// Package ask has what the commands that ask the plane share: the connection, the signatures for changes of rights, and
// waiting for a machine's state.
//
// The package must not link SSH. It lets fleet-host sign.
package ask
