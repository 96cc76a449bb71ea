package install

import (
	"context"
	"time"

	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/ssh/sshlink"
)

// VerifyAndLink verifies that the host is the given machine (R5), and then stores its SSH destination. If the agent is
// stopped, VerifyAndLink checks the credential file instead, because `fleet start` cannot start the agent without a
// link.
func (e *Env) VerifyAndLink(ctx context.Context, machine, hostArg string, flags sshconfig.Flags, sudo bool) (sshlink.Link, error) {
	row, err := e.Plane.Machine(ctx, machine)
	if err != nil {
		return sshlink.Link{}, err
	}

	m := e.newLinkedMachine(sshlink.Link{MachineID: row.ID, Host: hostArg})
	if sudo {
		m.link = m.link.WithSudo()
	}

	disconnect, err := m.connectWithFlags(ctx, flags, openToChange)
	if err != nil {
		return sshlink.Link{}, err
	}
	defer disconnect()

	if m.inst.DiskState.HasStopLatch {
		err = m.verifyIdentityOnDisk(ctx)
	} else {
		_, err = m.verifyIdentity(ctx)
	}
	if err == nil {
		err = writeSudoAccessMarker(ctx, m.inst)
	}
	if err != nil {
		return sshlink.Link{}, err
	}

	l := newLink(m.inst, row, m.inst.DiskState.CurrentVersion)
	return l, e.Links.Save(ctx, l)
}

// newLink returns a link to an installation. `version` is the content hash of the installed version.
func newLink(inst *steps.Installation, row wire.Machine, version string) sshlink.Link {
	dest := inst.Conn.Destination()
	l := sshlink.Link{MachineID: row.ID, MachineName: row.Name, Host: dest.Host, SSHArgs: dest.SSHArgs, Account: inst.Facts.User,
		DataDir: inst.Dirs.Data, RuntimeDir: inst.Dirs.Runtime, Scope: inst.Scope, ServiceManager: inst.ManagerName(), ArtifactHash: version,
		LastResult: "ok", LastResultAt: wire.TimeTextOf(time.Now())}
	if dest.Sudo {
		return l.WithSudo()
	}
	return l
}
