// Package agentmaint changes the agents of many machines: over SSH, and with --or-order as an order where SSH does not
// reach a machine. Updates, restarts and changes of signers are such changes.
//
// The package must not know what a change does on a machine.
package agentmaint
