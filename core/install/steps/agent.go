package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/plugins/sdk"
)

// Agent is the part of agentd's API that an install needs.
type Agent interface {
	Identity(ctx context.Context) (wire.Identity, error)
	Status(ctx context.Context) (wire.AgentStatus, error)
	Sessions(ctx context.Context) (*wire.Sessions, error)
	// RunProbes makes agentd run its readiness probes now, and returns the updated status.
	RunProbes(ctx context.Context) (*wire.AgentStatus, error)
	Restart(ctx context.Context, reason string) error
	// AnnounceStop tells agentd why the service manager is about to stop it.
	AnnounceStop(ctx context.Context, reason string) error
	// RestartAsVersion makes agentd restart as the version with the given content hash. That version becomes current
	// once it completes a check-in. The error code is CodeNotFound if agentd is too old for this call, and
	// CodeDeferred if running sessions prevent the update.
	RestartAsVersion(ctx context.Context, id string, besideSessions bool) error
	Close() error
}

func (inst *Installation) openAgent(ctx context.Context) (Agent, error) {
	return inst.Conn.OpenAgent(ctx, inst.Dirs)
}

// AgentStatus connects to agentd and returns its status.
func (inst *Installation) AgentStatus(ctx context.Context) (wire.AgentStatus, error) {
	return inst.statusThenRequest(ctx, func(Agent) error { return nil })
}

// statusThenRequest is like AgentStatus. If agentd answers, it then sends a request on the same connection.
func (inst *Installation) statusThenRequest(ctx context.Context, request func(Agent) error) (wire.AgentStatus, error) {
	a, err := inst.openAgent(ctx)
	if err != nil {
		return wire.AgentStatus{}, err
	}
	defer a.Close()
	st, err := a.Status(ctx)
	if err != nil {
		return st, err
	}
	return st, request(a)
}

// AgentIdentity connects to agentd and returns its identity.
func (inst *Installation) AgentIdentity(ctx context.Context) (wire.Identity, error) {
	a, err := inst.openAgent(ctx)
	if err != nil {
		return wire.Identity{}, err
	}
	defer a.Close()
	return a.Identity(ctx)
}

// MayBeRunningVersion reports whether agentd is running the given version. If agentd does not answer or reports no
// version, the version is assumed to match.
func (inst *Installation) MayBeRunningVersion(ctx context.Context, id string) bool {
	st, err := inst.AgentStatus(ctx)
	return err != nil || st.ArtifactHash == "" || st.ArtifactHash == id
}

// checkInTimeout limits the wait for the first check-in.
const checkInTimeout = 45 * time.Second

// credentialLostTimeout is how long agentd may keep reporting that it has no working credential before the install fails.
const credentialLostTimeout = 3 * time.Second

// agentPollDelays returns the delays between polls of an agent that is starting.
func agentPollDelays() backoff.Delays {
	return backoff.Delays{First: 20 * time.Millisecond, Limit: time.Second}
}

// AwaitCheckIn waits until agentd reports a successful check-in that is no older than "after".
func (inst *Installation) AwaitCheckIn(ctx context.Context, after time.Time) (wire.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, checkInTimeout)
	defer cancel()

	var last error
	var lost time.Time // when agentd first reported that it has no working credential
	answered := false

	delays := agentPollDelays()
	for {
		id, why, err := inst.IdentityOrWhyUnconfirmed(ctx)
		answered = answered || err == nil

		// If this install has just written a credential, agentd needs a moment to read it. So a
		// missing credential is an error only if this install wrote none.
		none := id.CredentialState == wire.CredentialMissing || id.CredentialState == wire.CredentialBehind
		if err != nil || !none || inst.HasNewCredential {
			lost = time.Time{}
		} else if lost.IsZero() {
			lost = time.Now()
		}

		switch {
		case err != nil:
			last = err
		case !lost.IsZero() && time.Since(lost) > credentialLostTimeout:
			return id, inst.CredentialLostError()
		case id.CredentialState == wire.CredentialRevoked:
			return id, fault.New(fault.Refused, wire.CodeRevoked, "the machine was deleted from the plane").
				WithHint("to admit it again, run: %s", inst.InstallCommand())
		// Ignore a confirmation that is older than the "after" argument. It may predate this install, so it does not
		// prove that check-ins work now (R5).
		case id.ConfirmedRow != nil && id.ConfirmedRow.Fresh && !id.ConfirmedRow.ConfirmedAt.Before(after):
			return id, nil
		default:
			last = errors.New(why)
		}

		err = delays.Wait(ctx)
		switch {
		case err == nil:
		case !errors.Is(err, context.DeadlineExceeded):
			return id, err
		// If the agent never answered, report a service failure. The agent may be in a crash loop even though the
		// service manager reports "running".
		case !answered && inst.ManagerPlugin != nil:
			return id, fault.New(fault.NotYet, "no_check", "%s", inst.AgentService().FailureWithLog(ctx, "the agent is not responding: "+last.Error()))
		default:
			return id, fault.New(fault.NotYet, "no_check", "the agent is running, but cannot check in with the plane: %w", last).
				WithHint("make sure that the machine can connect to %s, and then run this again; if the machine needs a proxy, use fleet install --proxy URL",
					inst.planeURL)
		}
	}
}

// IdentityOrWhyUnconfirmed returns agentd's identity. If the plane has not confirmed it, `why` gives the reason.
func (inst *Installation) IdentityOrWhyUnconfirmed(ctx context.Context) (id wire.Identity, why string, err error) {
	a, err := inst.openAgent(ctx)
	if err != nil {
		return id, "", err
	}
	defer a.Close()

	id, err = a.Identity(ctx)
	if err != nil {
		return id, "", err
	}
	if id.ConfirmedRow != nil && id.ConfirmedRow.Fresh {
		return id, "", nil
	}

	st, err := a.Status(ctx)
	if err != nil {
		return id, "", err
	}

	why = "no check-in yet"
	if st.LastCheckIn != nil && !st.LastCheckIn.OK {
		why = st.LastCheckIn.Error
	}

	return id, why, nil
}

// CredentialLostError returns the error for an admitted machine that no longer has a working credential. The
// installer does not repair this automatically.
func (inst *Installation) CredentialLostError() error {
	return fault.New(fault.Refused, "credential_lost",
		"%s is admitted as %s, but it no longer has a working credential", inst.Conn.Destination().Host, inst.MachineID).
		WithHint("if the credential is lost, delete the machine and install again:\nfleet delete %s", inst.MachineID)
}

// restartTimeout is how long the installer waits for agentd to restart as another version.
const restartTimeout = 15 * time.Second

// restartAgent restarts agentd as the current version. If agentd cannot do that itself,
// the service manager restarts it.
func (inst *Installation) restartAgent(ctx context.Context, s *osservice.Service) error {
	err := inst.restartAndWait(ctx, requestRestart)
	if err == nil || ctx.Err() != nil {
		return err
	}
	inst.deps.Verbosef("the agent cannot restart itself (%v), so the service manager will restart it", err)
	return s.Restart(ctx)
}

func requestRestart(ctx context.Context, a Agent) error { return a.Restart(ctx, wire.ReasonUpdate) }

// restartAndWait calls request() to restart agentd, and waits until the new process answers. It ignores a lost
// connection during request(), because agentd may restart before its response arrives.
func (inst *Installation) restartAndWait(ctx context.Context, request func(context.Context, Agent) error) error {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()

	before, err := inst.statusThenRequest(ctx, func(a Agent) error { return request(ctx, a) })
	wasRefused := err != nil && fault.Of(err).ExitStatus != fault.Unreachable
	if before.StartedAt == nil || wasRefused {
		return err
	}

	delays := agentPollDelays()
	for {
		now, err := inst.AgentStatus(ctx)
		if err == nil && now.StartedAt != nil && now.StartedAt.After(before.StartedAt.Time) {
			return nil
		}
		if delays.Wait(ctx) == nil {
			continue
		}
		if err == nil {
			return fmt.Errorf("the agent did not restart within %s: the old process is still responding", restartTimeout)
		}
		return fmt.Errorf("the agent did not restart within %s: %v", restartTimeout, err)
	}
}

// probeTimeout limits the wait for the agent's probes.
const probeTimeout = 15 * time.Second

// BlockersIfBackgrounded returns the agent's blockers if it was started in the background from the installer's SSH login.
// Logging out may kill such an agent before it can report them to the plane. The result is nil only if they are unknown.
func (inst *Installation) BlockersIfBackgrounded(ctx context.Context) []wire.Blocker {
	if inst.ServiceRecord == nil || !slices.Contains(inst.ServiceRecord.PersistenceNeeds, sdk.NeedBackground) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	var st *wire.AgentStatus
	_, err := inst.statusThenRequest(ctx, func(a Agent) (err error) {
		st, err = a.RunProbes(ctx)
		return err
	})
	if err != nil {
		inst.deps.Verbosef("cannot ask the agent for its blockers: %v", err)
		return nil
	}

	return append([]wire.Blocker{}, st.Blockers...)
}

// BlockersNote lists the blockers that prevent work, for the detail of a step.
func (inst *Installation) BlockersNote(blockers []wire.Blocker) (note string) {
	for _, b := range blockers {
		if b.Severity != wire.SeverityWarn {
			remedy := fault.FillMachineName(fault.SuggestedBy("the machine", b.Remedy), cmp.Or(inst.MachineID, "MACHINE"))
			note += strings.TrimSuffix(fmt.Sprintf("; blocked by %s: %s; %s", b.Code, b.Detail, remedy), "; ")
		}
	}

	return note
}
