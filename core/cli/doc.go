// Package cli is the program fleet-host, which runs every command of fleet. It has the table of commands, and the few
// commands about fleet itself.
//
// Each package below this one has the commands of one subject. A command is the file of its name: fleet order retry is
// order/retry.go, and fleet person add is people/personadd.go. These packages read flags and print results. The packages
// below core/workstation make the decisions.
//
// The tests of a command lie beside it. The tests here are about all commands at once.
package cli
