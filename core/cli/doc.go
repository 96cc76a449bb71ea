// Package cli is the program fleet-front. It runs the commands that need neither SSH nor plugins, and starts in a few
// milliseconds because it links neither. It leaves everything else to fleet-host, which has the whole table of
// commands: the other commands, the list of commands in the help, completion, and programs on PATH.
//
// The commands are in the packages below this one. Each is a file of its name.
package cli
