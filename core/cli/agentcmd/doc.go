// Package agentcmd has the commands that work on a machine through its agent, such as exec, cp and logs. Each command is in
// the file of its name.
//
// The package must not link SSH. It reaches machines through package reach.
package agentcmd
