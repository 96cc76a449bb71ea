package steps

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/system/hostshell"
)

// UpdateLimitsDropIn writes or removes a registered service's osservice.LimitsDropIn. It reports whether that has changed.
func (inst *Installation) UpdateLimitsDropIn(ctx context.Context, s *osservice.Service) (changed bool, err error) {
	dropIn, exists, err := osservice.LimitsDropIn(ctx, inst.RemoteShell, inst.ServiceRecord)
	if dropIn.Content != nil {
		changed, err = inst.writeServiceFile(ctx, dropIn)
	} else if exists {
		changed = true
		err = inst.removeLimitsDropIn(ctx)
	}
	if err != nil || !changed {
		return false, err
	}

	return true, s.Manager.Reload(ctx, s.Host, s.Spec)
}

// removeLimitsDropIn removes the drop-in.
func (inst *Installation) removeLimitsDropIn(ctx context.Context) error {
	file := osservice.LimitsDropInPath(inst.ServiceRecord)
	if file == "" {
		return nil
	}
	return inst.removeAsRoot(ctx, file)
}

// removeAsRoot removes a file, and its directory if that is empty.
func (inst *Installation) removeAsRoot(ctx context.Context, file string) error {
	if _, err := inst.RemoteShell.RunForOutput(ctx, true, hostshell.Script{
		Args: []string{file},
		Body: `rm -f -- "$1" && { rmdir -- "${1%/*}" 2>/dev/null || true; }`,
	}); err != nil {
		return fmt.Errorf("cannot remove %s on the machine: %w", file, err)
	}
	return nil
}
