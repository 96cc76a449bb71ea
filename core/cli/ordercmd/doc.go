// Package ordercmd has the subcommands of fleet order that need no signature. Each one is in the file of its name. Package
// host has the others, and finds the orders that an ORDER argument names with this package's Finder.
//
// The package must not link SSH.
package ordercmd
