package steps

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/place"
)

// StepKeptWork is the step of an uninstall that saves the unsaved work of removed workspaces. It exists only if there is some.
const StepKeptWork = "kept-work"

// keptWorkScript moves the directory of workspaces out of the installation in $1, and prints the new paths of the removed
// workspaces in it. Package agentd/workspace gives them their names.
const keptWorkScript = `
case $1 in */fleet-agent/?*) ;; *) exit 0 ;; esac
to=${1%/fleet-agent/*}/fleet-kept-work-$(date +%Y%m%d-%H%M%S)-$$
for d in "$1"/workspaces/.*@*; do
  [ ! -e "$d" ] || mv "$1/workspaces" "$to" || exit 1
done
for d in "$to"/.*@*; do
  [ ! -e "$d" ] || printf '%s\n' "$d"
done`

// SaveKeptWork keeps RemoveFiles from deleting the work that the agent has moved aside.
func (inst *Installation) SaveKeptWork(ctx context.Context, p *Progress) error {
	out, err := inst.Remote.RunOK(ctx, inst.Scope == place.System, hostshell.Script{Args: []string{inst.Dirs.Data}, Body: keptWorkScript})
	if err != nil {
		return AddHint(fmt.Errorf("cannot save the work of removed workspaces: %w", err), "--accept-lost-work uninstalls anyway")
	}
	if len(out) == 0 {
		return nil
	}
	paths := strings.ReplaceAll(strings.TrimSpace(string(out)), "\n", ", ")
	return p.Step(ctx, StepKeptWork, func(context.Context) (bool, string, error) {
		return false, "the unsaved work of removed workspaces stays until you delete it: " + paths, nil
	})
}
