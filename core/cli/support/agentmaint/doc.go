// Package agentmaint changes the agents of many machines: over SSH, and as an order where SSH does not reach
// a machine. Updates, restarts and changes of signers are such changes.
//
// The package must not know what a change does on a machine.
//
// # Maintenance by order
//
// While an update waits only for sessions, later commands, releases and new signers run before it. With --now, it waits up
// to 30 minutes for workspace scripts. An uninstall removes the agent once the plane has the result, or after five minutes.
//
// # When each command's order runs
//
//   - update: Waits until the machine is idle, and replaces any waiting update. A machine that got a newer version in
//     the meantime keeps it.
//   - rollback: Runs after earlier orders, and replaces any waiting rollback.
//   - restart, signers rm: Runs alongside other orders.
//   - signers add: Fails if the key was removed or restricted after you signed the order.
//   - uninstall: Drains the machine, then removes the agent. ok only means that removal started. If it fails or loses
//     power, submit another order.
//
// In update, restart and rollback, a selector skips machines that have never checked in and have no link, unless it
// matches no others.
package agentmaint
