// Package reach connects a command to the agents of machines, over the SSH connections that the mux keeps. It also has
// the flags that say where and with which variables a process runs on a machine.
//
// The package must not know what a command asks of an agent.
//
// # Fast streams
//
// One SSH channel carries 2 MiB per round trip. If that limits a stream of exec, rsh, file, forward or cp, fleet
// spreads it over lanes: first four channels, and from a round trip of 30 ms, up to four connections if the link can
// carry twice as much as a channel. Through sudo or a jump host, it uses only further connections. fleet mux status
// marks the further ones with (lanes). A stream keeps its lanes until it ends, and an unused connection closes after
// ten minutes.
//
// fleet logs in again only if the first login needed no touch or password, and no proxy command or vendor's
// transport. Your account opens at most two further logins to a host in 30 seconds, so the first stream uses three
// connections. After a failed one, fleet opens none for an hour. To forbid further logins, set one_connection = true.
// Relayed connections need no login, and ignore that setting.
package reach
