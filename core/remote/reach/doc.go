// Package reach connects a command to the agents of machines, over the SSH connections that the mux keeps. It also has
// the flags that say where and with which variables a process runs on a machine.
//
// The package must not know what a command asks of an agent.
package reach
