package cli

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
)

var whichTopic = command.Topic{Name: "which", Summary: "which command to use for a task", InShortHelp: true, Text: `
To add a machine:
  fleet install       over SSH
  fleet admit         without SSH: writes one file to run on the machine

To run a command:
  fleet exec          now, on machines that are online, like ssh
  fleet run           on online or offline machines, or as a rollout
  fleet ssh-setup     once, so that ssh, editors and Ansible reach NAME.fleet

To find out what happened:
  fleet sessions      what is running on a machine; with --since, who did what
  fleet order ls      whether fleet run orders are waiting, succeeded or failed
  fleet events        when a machine was absent, unhealthy or updated
  fleet audit         who changed machines, users or tokens at the plane

To give a job access:
  fleet team add      a limited key, to run commands, fetch files or deploy
  fleet token add     a token, to read state, request logs or rotate

To remove a user:
  fleet team rm       revokes access to machines, the plane and the depot
  fleet person rm     deletes only the account at the plane; use it afterwards

To move files:
  fleet cp            now, to or from machines that are online, like scp
  fleet run --fetch   from online or offline machines; --file sends files

To remove a machine:
  fleet uninstall     removes the agent, and the record at the plane
  fleet delete        removes only the record, if the machine is lost or dead

If you know ssh, kubectl or docker, these names work too, unless a program such as fleet-ssh is on
your PATH: fleet ssh, list, status, describe, port-forward and user. So do logs --tail, ls
--show-labels and, in commands without SSH options, -o json.`}

// similarCommandNotes has one line for each command that is easy to mistake for another.
var similarCommandNotes = map[string]string{
	"exec":      "For machines that may be offline, and for rollouts, use fleet run.",
	"run":       "To work on a machine that is online, use fleet exec or fleet cp.",
	"sessions":  "For the results of fleet run, use fleet order ls.",
	"order ls":  "For shells, copies and fleet exec commands, use fleet sessions --since.",
	"events":    "To see who changed something at the plane, use fleet audit.",
	"audit":     "For commands on machines, use fleet sessions; for outages, fleet events.",
	"token add": "A job that runs commands needs a limited key instead: see fleet team add.",
	"team add":  "A job that only reads or rotates needs a token instead: see fleet token add.",
	"team rm":   "To delete the account at the plane afterwards, use fleet person rm.",
	"person rm": "To remove a user's keys from the machines, first use fleet team rm.",
	"cp":        "For machines that may be offline, use fleet run with --file or --fetch.",
}

// addSimilarCommandNotes prepends each command's line from similarCommandNotes to its help text. "prefix" holds the names
// of the parent commands.
func addSimilarCommandNotes(prefix string, commands []*command.Command) {
	for _, c := range commands {
		name := prefix + c.Name
		if line, found := similarCommandNotes[name]; found {
			c.Help = line + "\n\n" + strings.TrimLeft(c.Help, "\n")
		}
		addSimilarCommandNotes(name+" ", slices.Concat(c.Sub, c.OptionalSub))
	}
}
