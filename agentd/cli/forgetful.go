package cli

import (
	"context"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/volatile"
)

// diskQueryTimeout limits the wait for an agent that hangs.
const diskQueryTimeout = 5 * time.Second

// refuseIfDiskForgets returns an error if the next boot would undo a change to the data directory.
func refuseIfDiskForgets(ctx context.Context, d agentpath.Dirs) error {
	return errIfDiskForgets(ctx, d, "this change would be lost at the next reboot")
}

// errIfRemovalTemporary is for a change that removes keys. Such a change is made in any case, so that the keys are out at
// least until the boot, and so that the plane's word about the disk cannot keep a key in.
func errIfRemovalTemporary(ctx context.Context, d agentpath.Dirs) error {
	return errIfDiskForgets(ctx, d, "this change to the signers lasts only until the next reboot, which restores any removed keys")
}

func errIfDiskForgets(ctx context.Context, d agentpath.Dirs, consequence string) error {
	why := volatile.Reason(d.Data)
	if why == "" {
		ctx, cancel := context.WithTimeout(ctx, diskQueryTimeout)
		defer cancel()
		var s wire.AgentStatus
		newMintClient(d.Runtime).call(ctx, "GET", wire.PathStatus, nil, &s) // without an agent, only the mounts count
		b := wire.FindBlocker(s.Blockers, wire.CodeDiskForgets)
		if b == nil {
			return nil
		}
		why = b.Detail
	}

	return fault.New(fault.Refused, wire.CodeDiskForgets, "%s: %s", consequence, why).WithHint("%s", volatile.Remedy(d.Data))
}
