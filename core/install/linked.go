package install

import (
	"context"
	"strings"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/printable"
)

// linkedMachine is the installation of a machine that has a link. All operations on such a machine begin with its steps
// "connect" and "match".
type linkedMachine struct {
	env    *Env
	link   sshlink.Link
	runner *steps.StepRunner
	inst   *steps.Installation // nil until the step "connect" has found it
}

// openFunc finds the installation on a connected host, and prepares it for an operation.
type openFunc func(ctx context.Context, host *installationFinder) (*steps.Installation, error)

// openToChange is the openFunc that locks the installation.
func openToChange(ctx context.Context, host *installationFinder) (*steps.Installation, error) {
	inst, err := host.findExisting(ctx, "")
	if err != nil {
		return nil, err
	}
	if err := inst.LockAndLoad(ctx); err != nil {
		return nil, err
	}
	inst.ResolveRuntimeDir()
	return inst, inst.ClaimForHost(ctx)
}

// openToRead is the openFunc that takes no lock, and so works even on a full disk.
func openToRead(ctx context.Context, host *installationFinder) (*steps.Installation, error) {
	inst, err := host.findExisting(ctx, "")
	if err != nil {
		return nil, err
	}
	if err := inst.LoadRecordAndState(ctx); err != nil {
		return nil, err
	}
	inst.ResolveRuntimeDir()
	return inst, nil
}

func (e *Env) newLinkedMachine(l sshlink.Link) *linkedMachine {
	return &linkedMachine{env: e, link: l, runner: e.NewStepRunner(l.Host)}
}

// connect runs the step "connect" on a new connection to the link's destination. The host key must already be
// pinned. If the step succeeds, the caller must call disconnect().
func (m *linkedMachine) connect(ctx context.Context, open openFunc) (disconnect func(), err error) {
	flags, err := sshconfig.ParseFlags(m.link.SSHArgs)
	if err != nil {
		return nil, err
	}
	return m.connectWithFlags(ctx, flags, open)
}

// connectWithFlags is like connect, but with other ssh flags than those of the link.
func (m *linkedMachine) connectWithFlags(ctx context.Context, flags sshconfig.Flags, open openFunc) (disconnect func(), err error) {
	conn := m.env.newOwnedSSH(m.link.Host, flags)
	conn.sudo = m.link.UsesSudo()
	err = m.runner.RunStep(ctx, "connect", func(ctx context.Context) (bool, string, error) {
		if err := conn.dial(ctx, nil); err != nil { // unknown host keys are refused: there is no --fingerprint flag here
			return false, "", err
		}
		return m.findInstallation(ctx, conn, open)
	})
	if err != nil {
		conn.close()
		return nil, err
	}

	return func() {
		m.inst.CloseManagerPlugin()
		conn.close()
	}, nil
}

// connectOverBorrowed is like connect, but uses the caller's connection and leaves it open.
func (m *linkedMachine) connectOverBorrowed(ctx context.Context, borrowed *ssh.Conn, open openFunc) (disconnect func(), err error) {
	conn := m.env.borrowSSH(borrowed, m.link.Host)
	err = m.runner.RunStep(ctx, "connect", func(ctx context.Context) (bool, string, error) { return m.findInstallation(ctx, conn, open) })
	if err != nil {
		conn.unlock()
		return nil, err
	}
	return func() {
		m.inst.CloseManagerPlugin()
		conn.unlock()
	}, nil
}

// findInstallation is the part of the step "connect" that follows the login.
func (m *linkedMachine) findInstallation(ctx context.Context, conn sshConnection, open openFunc) (bool, string, error) {
	login := conn.currentConn()
	recordLoginInResult(m.runner.Result, login)
	if !login.WasPinned {
		return false, "", ssh.UnconfirmedHostKeyError(login)
	}

	m.runner.Result.IdentityMatched.HostKeyMatchesPin = true
	host, err := m.env.newInstallationFinder(ctx, conn, m.link)
	if err != nil {
		return false, "", err
	}

	m.inst, err = open(ctx, host)
	return false, login.Config.String(), err
}

// verifyIdentity runs the step "match": agentd must confirm that it is the linked machine (R5). It returns agentd's identity.
func (m *linkedMachine) verifyIdentity(ctx context.Context) (id wire.Identity, err error) {
	err = m.runner.RunStep(ctx, "match", func(ctx context.Context) (_ bool, _ string, err error) {
		if id, err = m.inst.AgentIdentity(ctx); err != nil {
			return false, "", err
		}
		if err := agentclient.VerifyIdentity(id, m.link.MachineID, m.inst.Facts.UID); err != nil {
			return false, "", err
		}
		m.inst.MachineID = m.link.MachineID
		m.runner.Result.IdentityMatched.PlaneRowConfirmed = true
		return false, m.link.MachineID, m.env.saveAudienceAndKey(id)
	})

	return id, err
}

// isMismatchRevokedOrStopped reports whether err says that this is the wrong machine, that the machine was deleted, or that its
// agent was stopped on purpose.
func isMismatchRevokedOrStopped(err error) bool {
	switch fault.Of(err).Code {
	case "account_mismatch", "row_mismatch", "stopped", wire.CodeRevoked:
		return true
	}
	return false
}

// mayRepairWhileDown reports whether an operation may repair the agent although verifyIdentity has failed with err. An agent that
// a user stopped stays stopped (R29).
func (m *linkedMachine) mayRepairWhileDown(ctx context.Context, err error) bool {
	if isMismatchRevokedOrStopped(err) || m.inst.DiskState.HasStopLatch || ctx.Err() != nil {
		return false
	}
	return m.verifyIdentityOnDisk(ctx) == nil
}

// verifyIdentityOnDisk is the fallback for verifyIdentity when agentd does not answer. It checks that the account owns the
// credential file, and that the file contains the linked machine's ID.
func (m *linkedMachine) verifyIdentityOnDisk(ctx context.Context) error {
	machine := m.link.MachineID
	return m.runner.RunStep(ctx, "match-disk", func(ctx context.Context) (bool, string, error) {
		b, err := m.inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{m.inst.Dirs.Data}, Body: `
[ -O "$1/credential" ] || exit 1
` + steps.PrintMachineIDCommand + ` "$1/credential" | head -n 1`})
		if err != nil {
			return false, "", err
		}

		if onDisk := strings.TrimSpace(string(b)); onDisk != machine {
			return false, "", fault.New(fault.Refused, "row_mismatch",
				"the credential on the machine belongs to %q, not to %s", printable.Line(onDisk), machine)
		}

		m.inst.MachineID = machine
		return false, machine, nil
	})
}

// saveVersionInLink stores in the link which version the machine runs.
func (m *linkedMachine) saveVersionInLink(ctx context.Context, id string) error {
	return m.env.Links.Update(ctx, m.link.MachineID, func(l *sshlink.Link) { l.ArtifactHash = id })
}

// saveAudienceAndKey saves, on the workstation, the audience and key that identify this machine in signed orders.
func (e *Env) saveAudienceAndKey(id wire.Identity) error {
	err := e.Links.LearnAudienceKey(id.ConfirmedRow.MachineID, id)
	return err
}
