// Package ordercmd has the subcommands of fleet order that need no signature. Each one is in the file of its name. Package
// host has the others.
//
// The package must not link SSH.
package ordercmd
