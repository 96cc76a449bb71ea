package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/agentpath"
)

// installService runs the step "service".
func (op *installer) installService(ctx context.Context) (bool, string, error) {
	op.activation.StoreSettings = op.storeSettings
	if op.env.PrintLingerSudoNotice != nil {
		op.activation.EnableLingerAsRoot = op.enableLingerAsRoot
	}

	wasDeferred := op.activation.Deferral != nil
	unchanged, err := op.activation.StartService(ctx)
	op.runner.Result.StopsAtLogout = op.activation.Registration.LingerBlocker
	if err != nil {
		return false, "", err
	}

	if op.inst.DiskState.HasStopLatch {
		if err := op.saveLinkForStopped(ctx); err != nil {
			op.env.Notef("cannot record the SSH destination of the stopped machine: %v", err)
		}
		return false, "", fault.New(fault.Refused, "stopped", "the agent is installed, but a user stopped it, and installing does not restart a stopped agent").
			WithHint("fleet start %s", op.inst.MachineID)
	}

	notes := op.activation.Registration.Caveats
	if op.activation.Deferral != nil && !wasDeferred {
		notes = append(notes, op.describeDeferral())
	}
	return unchanged, strings.Join(notes, "; "), nil
}

// saveLinkForStopped creates the missing link for a stopped machine, so that `fleet start` can reach it. This is safe
// because the plane has already identified the machine by its installation ID.
func (op *installer) saveLinkForStopped(ctx context.Context) error {
	if l, _, err := op.storedLink(); l.Host != "" || err != nil {
		return err
	}
	row, err := op.env.Plane.Machine(ctx, op.inst.MachineID)
	if err != nil {
		return err
	}
	return op.env.Links.Save(ctx, newLink(op.inst, row, op.activation.TargetVersion))
}

func (op *installer) storeSettings(ctx context.Context) (needsRestart bool, _ error) {
	changed, err := op.storeRelaySetting(ctx)
	if err != nil {
		return false, err
	}
	if changed {
		op.runner.Result.Changed = true
	}

	return op.setListenAddress(ctx)
}

// storeRelaySetting stores --meetings on the machine. The agent looks at the file whenever it matters.
func (op *installer) storeRelaySetting(ctx context.Context) (changed bool, err error) {
	file := path.Join(op.inst.Dirs.Data, agentpath.NoRelaysFile)
	switch op.opts.RelaySetting {
	case "off":
		return op.inst.RemoteShell.WriteFile(ctx, file, []byte("off\n"), 0o600, false)
	case "on":
		return op.removeIfPresent(ctx, file)
	}
	return false, nil
}

// setListenAddress stores the --listen address on the machine. The setting is a file in the data directory, so it
// survives updates, rollbacks and changes to the service.
func (op *installer) setListenAddress(ctx context.Context) (changed bool, err error) {
	if op.opts.AgentListenAddr == "" {
		return false, nil
	}

	file := path.Join(op.inst.Dirs.Data, agentpath.ListenAddressFile)
	if op.opts.AgentListenAddr != "off" {
		if changed, err = op.inst.RemoteShell.WriteFile(ctx, file, []byte(op.opts.AgentListenAddr+"\n"), 0o600, false); err != nil {
			return false, fmt.Errorf("cannot write the agent's listen address: %w", err)
		}
		return changed, nil
	}

	return op.removeIfPresent(ctx, file)
}

func (op *installer) removeIfPresent(ctx context.Context, file string) (removed bool, _ error) {
	if _, _, err := op.inst.RemoteShell.ReadFile(ctx, file, 0); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}

	return true, op.inst.RemoteShell.Remove(ctx, false, file)
}
