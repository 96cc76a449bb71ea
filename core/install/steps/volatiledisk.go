package steps

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/volatile"
)

// volatileDiskWarning returns the agent's warning that a boot undoes the changes to its directory. It returns nil if there is
// none, or if the agent does not answer.
func (inst *Installation) volatileDiskWarning(ctx context.Context) *wire.Blocker {
	st, err := inst.AgentStatus(ctx)
	if err != nil {
		return nil
	}
	return wire.FindBlocker(st.Blockers, wire.CodeDiskForgets)
}

// VolatileDiskNote returns a note for the last line of an install that the next boot will undo, or "".
func (inst *Installation) VolatileDiskNote(ctx context.Context) string {
	b := inst.volatileDiskWarning(ctx)
	if b == nil {
		return ""
	}
	return fmt.Sprintf("; warning: this installation will be lost at the next reboot: %s; %s", b.Detail, volatile.Remedy(inst.Dirs.Data))
}

// refuseVolatileDisk returns an error if the next boot would bring the present version back.
func (inst *Installation) refuseVolatileDisk(ctx context.Context) error {
	b := inst.volatileDiskWarning(ctx)
	if b == nil {
		return nil
	}
	return fault.New(fault.Refused, b.Code, "this change would be lost at the next reboot: %s", b.Detail).WithHint("%s", volatile.Remedy(inst.Dirs.Data))
}
