// Package agentmaint changes the agents of many machines: over SSH, and as an order where SSH does not reach
// a machine. Updates, restarts and changes of signers are such changes.
//
// The package must not know what a change does on a machine.
//
// # Maintenance by order
//
// While an update waits only for sessions, later commands, releases and new signers run before it. With --now, it waits up
// to 30 minutes for workspace scripts. An uninstall removes the agent once the plane has the result, or after five minutes.
package agentmaint
