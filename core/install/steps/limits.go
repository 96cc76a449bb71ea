package steps

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/system/hostshell"
)

// updateLimitsDropIn writes or removes a registered service's osservice.LimitsDropIn. It reports whether that has changed.
//
// A join script can also run from a boot service or cron, whose limits are not a login's. It therefore only gives a stopped
// service its first drop-in.
func (inst *Installation) updateLimitsDropIn(ctx context.Context, s *osservice.Service, running bool) (changed bool, err error) {
	dropIn, exists, err := osservice.LimitsDropIn(ctx, inst.RemoteShell, inst.ServiceRecord)
	if inst.isLocal() && (exists || running) {
		return false, nil
	}

	if dropIn.Content != nil {
		changed, err = inst.writeServiceFile(ctx, dropIn)
	} else if exists {
		changed = true
		err = inst.removeLimitsDropIn(ctx)
	}
	if err != nil && inst.isLocal() { // a disk image can have a read-only /etc
		inst.deps.warn("sessions may get lower resource limits than a login: %v", err)
		return false, nil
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
