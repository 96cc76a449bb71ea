package launchd

import (
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// jobSteps are the shell commands of the job, because launchd has no command that runs before a job. The last one
// becomes the agent, so launchd signals the agent itself.
//
// A desktop login loads the job in the domain "gui" even if it runs in the domain "user". The second job must exit
// with code 0, or launchd restarts it for ever. It must not run the guard, which would count each start as a crash. A
// job gives way only to one that has already become the agent, so two jobs never give way to each other. If both start
// at once, one of them fails to lock the data directory, and gives way at its next start.
var jobSteps = []string{
	`guard=$1 log=$2 label=$3 domains=$4`,
	`shift 4`,
	`for d in $domains`,
	`do pid=$(launchctl print "$d/$label" 2>/dev/null | sed -n "s/^[[:space:]]*pid = //p")`,
	`[ -z "$pid" ] || case $(ps -o comm= -p "$pid") in *"${1##*/}") exit 0 ;; esac`,
	`done`,
	// launchd never shortens the log. A running agent does, but one that cannot start does not.
	`[ -z "$(find "$log" -size +2048k 2>/dev/null)" ] || true >"$log"`,
	`/bin/sh "$guard" starting`,
	`exec "$@"`,
}

// jobArgv returns the command that launchd runs.
func jobArgv(f sdk.Facts, s sdk.Spec) []string {
	shell := []string{"/bin/sh", "-c", strings.Join(jobSteps, "; "), "sh", s.GuardFile(), s.LogFile, Label(s), strings.Join(candidateDomains(f, s), " ")}
	return append(shell, s.Argv...)
}
