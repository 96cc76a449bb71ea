// Package keyring finds the user's SSH keys where ssh finds them, and signs with them: logins, changes of rights,
// statements about the plane, and orders. It also reads files with other users' public keys.
//
// The package must not connect to a machine.
package keyring
