// Package hostshell runs shell scripts on a host, collects the facts about that host, and gives plugins access to it.
//
// The package must not know how a host is reached. A Runner does that: an SSH connection, or Local.
package hostshell
