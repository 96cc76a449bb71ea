package cli

import "fleet.example/fleet/core/fault/remedy"

// aliases has the names that users know from ssh, kubectl and docker. No alias may lead to a destructive command.
var aliases = map[string][]string{
	"ssh":          {"shell", "rsh"},
	"list":         {"ls"},
	"status":       {"overview", "show"},
	"describe":     {"show"},
	"port-forward": {"forward"},
	"user":         {"person"},
}

// guessedCommandHints maps commands that users expect, such as "reboot", to the real command lines. They are hints rather than
// aliases, so that the names stay available for fleet-NAME programs on PATH.
var guessedCommandHints = map[string]remedy.Step{
	"add":              addMachineHint,
	"join":             addMachineHint,
	"enroll":           addMachineHint,
	"init":             remedy.Fix("to set up a server", "setup", "USER@HOST").WithPlaceholder(),
	"hosts":            listMachinesHint,
	"machines":         listMachinesHint,
	"nodes":            listMachinesHint,
	"reboot":           remedy.Fix("to reboot a machine and wait for it", "run", "MACHINE", "--reboot", "--", "true").WithPlaceholder(),
	"ping":             remedy.Inspect("to see when each machine last checked in", "ls"),
	"top":              remedy.Inspect("to see each machine's load and free memory", "ls", "-o", "wide"),
	"history":          remedy.Inspect("to see who ran what", "sessions", "--all", "--since", "30d"),
	"freeze":           remedy.Fix("to keep a machine at its current versions", "label", "MACHINE", "fleet.freeze=all").WithPlaceholder(),
	"unfreeze":         remedy.Fix("to let a frozen machine catch up", "label", "MACHINE", "fleet.freeze-").WithPlaceholder(),
	"mute":             remedy.Accept("to report a machine only after 30 days offline", "label", "MACHINE", "fleet.silence=30d").WithPlaceholder(),
	"unmute":           remedy.Fix("to report a machine as soon as it goes offline", "label", "MACHINE", "fleet.silence-").WithPlaceholder(),
	"deploy":           remedy.Fix("to deploy a version", "run", "MACHINE", "--release", "NAME=VERSION", "--script", "FILE").WithPlaceholder(),
	"rsync":            remedy.Inspect("to use rsync through fleet, see", "help", "ssh-setup"),
	"cancel":           remedy.Fix("to cancel the waiting orders of a rollout", "order", "cancel", "ID").WithPlaceholder(),
	"inventory":        remedy.Inspect("to print an inventory for Ansible", "ls", "-o", "ansible"),
	"revoke":           remedy.Inspect("fleet delete revokes a machine, and fleet team rm a user; after a theft, see", "help", "team", "stolen"),
	"rm":               remedy.Inspect("fleet uninstall removes a machine's agent, and fleet delete only revokes the machine; see", "help", "uninstall"),
	"exec --sudo":      remedy.Fix("to run a command as root", "exec", "-t", "MACHINE", "--", "sudo", "CMD").WithPlaceholder(),
	"run --sudo":       remedy.Fix("if sudo needs no password there", "run", "MACHINE", "--", "sudo", "CMD").WithPlaceholder(),
	"release rollback": remedy.Inspect("to roll a release back, see", "help", "release", "back"),
	"team ls":          remedy.Inspect("to list the members", "team", "status"),
}

var addMachineHint = remedy.Fix("to add a machine over SSH, use fleet install HOST; without SSH", "admit", "MACHINE").WithPlaceholder()

var listMachinesHint = remedy.Inspect("to list the machines", "ls")
