// Package localcmd has the commands that concern only the person's computer, such as config, host ls and mux, and the
// programs on PATH that act as commands. Each command is in the file of its name.
//
// The package must not link SSH.
package localcmd
