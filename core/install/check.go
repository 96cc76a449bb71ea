package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/order"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

// Agent is the part of agentd's API that an install needs.
type Agent interface {
	Identity(ctx context.Context) (wire.Identity, error)
	Status(ctx context.Context) (wire.AgentStatus, error)
	Sessions(ctx context.Context) (*wire.Sessions, error)
	// Probe makes agentd run its readiness probes now, and returns the updated status.
	Probe(ctx context.Context) (*wire.AgentStatus, error)
	Restart(ctx context.Context, reason string) error
	// Update makes agentd restart as the version with the given content hash. That version becomes current
	// once it completes a check. The error code is CodeNotFound if agentd is too old for this call, and
	// CodeDeferred if running sessions prevent the update.
	Update(ctx context.Context, id string, besideSessions bool) error
	Close() error
}

// OpenAgent connects to agentd over an SSH connection.
type OpenAgent func(ctx context.Context, c *ssh.Conn, d place.Dirs) (Agent, error)

// checkTimeout limits the wait for the first check.
const checkTimeout = 45 * time.Second

// lostAfter is how long agentd may keep reporting that it has no working credential before the install fails.
const lostAfter = 3 * time.Second

// firstCheck waits until the plane has confirmed agentd's machine record.
func (r *run) firstCheck(ctx context.Context) (bool, string, error) {
	id, err := r.awaitCheck(ctx, time.Time{})
	if err != nil {
		return false, "", err
	}
	if r.trial {
		if err := r.makeCurrent(ctx, r.version); err != nil {
			return false, "", err
		}
		r.setHeld(ctx, "")
	}
	if r.former != "" {
		r.prune(ctx)
	}
	return false, "generation " + fmt.Sprint(id.Generation) + r.blockersBeforeLogout(ctx), nil
}

// probeTimeout limits the wait for the agent's probes.
const probeTimeout = 15 * time.Second

// blockersBeforeLogout returns a note that lists the agent's blockers. It returns "" unless the agent was started in
// the background from the installer's SSH login. Logging out may kill such an agent before it can report its blockers
// to the plane.
func (r *run) blockersBeforeLogout(ctx context.Context) (note string) {
	if r.record == nil || !slices.Contains(r.record.Needs, sdk.NeedBackground) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var st *wire.AgentStatus
	_, err := r.status(ctx, func(a Agent) (err error) {
		st, err = a.Probe(ctx)
		return err
	})
	if err != nil {
		r.Notef("cannot ask the agent for its blockers: %v", err)
		return ""
	}
	for _, b := range st.Blockers {
		if b.Severity != wire.SeverityWarn {
			note += strings.TrimSuffix(fmt.Sprintf("; blocked by %s: %s; %s", b.Code, b.Detail, fault.ForMachine(fault.SuggestedBy("the machine", b.Remedy), cmp.Or(r.admitted.Machine, "MACHINE"))), "; ")
		}
	}
	return note
}

// missesCredential reports whether a credential file exists but agentd has no working credential loaded. This
// can happen if the file was repaired after agentd read it.
func (r *run) missesCredential(ctx context.Context) bool {
	if !r.found.credential || !r.secret.Empty() {
		return false
	}
	st, err := r.status(ctx, nil)
	return err == nil && (st.Credential == wire.CredentialMissing || st.Credential == wire.CredentialBehind)
}

// awaitCheck waits until agentd reports a successful check that is no older than "after".
func (r *run) awaitCheck(ctx context.Context, after time.Time) (wire.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var last error
	var lost time.Time // when agentd first reported that it has no working credential
	answered := false
	wait := 20 * time.Millisecond
	for {
		id, why, err := r.askAgent(ctx)
		answered = answered || err == nil
		// If this install has just written a credential, agentd needs a moment to read it. So a
		// missing credential is an error only if this install wrote none.
		if none := id.Credential == wire.CredentialMissing || id.Credential == wire.CredentialBehind; err != nil || !none || !r.secret.Empty() {
			lost = time.Time{}
		} else if lost.IsZero() {
			lost = time.Now()
		}
		switch {
		case err != nil:
			last = err
		case !lost.IsZero() && time.Since(lost) > lostAfter:
			return id, r.credentialLost()
		case id.Credential == wire.CredentialRevoked:
			return id, fault.New(fault.Refused, wire.CodeRevoked, "the machine was deleted from the plane").WithHint("to admit it again, run: %s", r.installCommand())
		// Ignore a confirmation that is older than the "after" argument. It may predate this install, so it does not
		// prove that checks work now (R5).
		case id.Row != nil && id.Row.Fresh && !id.Row.ConfirmedAt.Before(after):
			return id, nil
		default:
			last = errors.New(why)
		}
		select {
		case <-ctx.Done():
			// If the agent never answered, report a service failure. The agent may be in a crash loop even though the
			// service manager reports "running".
			if errors.Is(ctx.Err(), context.DeadlineExceeded) && !answered && r.manager != nil {
				return id, fault.New(fault.NotYet, "no_check", "%s", r.agentService().Failure(ctx, "the agent does not answer: "+last.Error()))
			}
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return id, fault.New(fault.NotYet, "no_check", "the agent runs, but the plane has not answered a check: %w", last).
					WithHint("make sure that the machine can connect to %s, and then run this again; if the machine needs a proxy, use fleet install --proxy URL", r.PlaneURL)
			}
			return id, ctx.Err()
		case <-time.After(wait):
			wait = min(2*wait, time.Second)
		}
	}
}

func (r *run) askAgent(ctx context.Context) (id wire.Identity, why string, err error) {
	a, err := r.Open(ctx, r.conn, r.dirs)
	if err != nil {
		return id, "", err
	}
	defer a.Close()
	if id, err = a.Identity(ctx); err != nil || id.Row != nil && id.Row.Fresh {
		return id, "", err
	}
	st, err := a.Status(ctx)
	if err != nil {
		return id, "", err
	}
	why = "no check yet"
	if st.LastCheck != nil && !st.LastCheck.OK {
		why = st.LastCheck.Error
	}
	return id, why, nil
}

// match verifies the machine's identity, and then stores the link. The SSH account, the pinned host key and
// the plane's machine record must all belong to the same machine (R5).
func (r *run) match(ctx context.Context) (bool, string, error) {
	a, err := r.Open(ctx, r.conn, r.dirs)
	if err != nil {
		return false, "", err
	}
	defer a.Close()
	id, err := a.Identity(ctx)
	if err != nil {
		return false, "", err
	}
	row, err := r.awaitPresent(ctx)
	if err != nil {
		return false, "", err
	}
	if err := agentclient.Match(id, row.ID, r.facts.UID); err != nil {
		return false, "", err
	}
	if row.Presence != wire.Present {
		return false, "", fault.New(fault.NotYet, "not_present", "the plane reports that %s is %s", row.ID, row.Presence)
	}
	r.doc.Matched.PlaneRow, r.doc.Machine = true, &row
	if err := r.learnAddress(id); err != nil {
		return false, "", err
	}
	detail := row.Name
	if note := r.o.notApplied(row); note != "" && !r.o.CallerRenames {
		detail += "; " + note
	}
	if was, _, err := r.formerLink(); err == nil && was.Host != "" && was.Host != r.o.Host {
		detail += fmt.Sprintf("; the link now points to %s instead of %s", r.o.Host, was.Host)
	}
	l := r.newLink(row, r.version)
	l.Audience = id.OrderAudience
	return false, detail, r.Links.SaveLink(ctx, l)
}

// presentWithin limits the wait for a check that is late.
const presentWithin = 15 * time.Second

// awaitPresent returns the plane's record of the machine. If the machine has become absent since its first check,
// awaitPresent waits up to presentWithin for the next check. If none arrives, the record shows the machine as absent.
func (r *run) awaitPresent(ctx context.Context) (wire.Machine, error) {
	for end := time.Now().Add(presentWithin); ; {
		row, err := r.Plane.Machine(ctx, r.admitted.Machine)
		if err != nil || row.Presence != wire.Absent || time.Now().After(end) {
			return row, err
		}
		select {
		case <-ctx.Done():
			return row, ctx.Err()
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// learnAddress saves, on the workstation, the address that identifies this machine in signed orders.
func (r *run) learnAddress(id wire.Identity) error {
	_, err := r.Links.LearnAddress(id.Row.Machine, order.AddressOf(id), id.Version)
	return err
}

// notApplied returns a note if the requested name or labels were ignored. An install applies them only to a
// newly admitted machine. Later changes need `fleet rename` or `fleet label`.
func (o Options) notApplied(row wire.Machine) string {
	var notes, labels []string
	if o.Name != "" && o.Name != row.Name {
		notes = append(notes, fmt.Sprintf("the machine was already admitted and keeps its name; to rename it, run: fleet rename %s %s", row.ID, o.Name))
	}
	for _, k := range slices.Sorted(maps.Keys(o.Labels)) {
		if v, ok := row.Labels[k]; !ok || v != o.Labels[k] {
			labels = append(labels, k+"="+o.Labels[k])
		}
	}
	if len(labels) > 0 {
		notes = append(notes, fmt.Sprintf("the machine was already admitted and keeps its labels; to change them, run: fleet label %s %s", row.ID, strings.Join(labels, " ")))
	}
	return strings.Join(notes, "; ")
}

// status connects to agentd and returns its status. The optional callback "deed" runs afterwards, on the same
// connection.
func (r *run) status(ctx context.Context, deed func(Agent) error) (wire.AgentStatus, error) {
	a, err := r.Open(ctx, r.conn, r.dirs)
	if err != nil {
		return wire.AgentStatus{}, err
	}
	defer a.Close()
	st, err := a.Status(ctx)
	if err == nil && deed != nil {
		err = deed(a)
	}
	return st, err
}

// sessionsRun returns a sentence with the number of running sessions.
func sessionsRun(n int) string {
	if n == 1 {
		return "1 session runs on the machine"
	}
	return fmt.Sprintf("%d sessions run on the machine", n)
}

// runsVersion reports whether agentd is running the given version. If agentd does not answer or reports no
// version, the version is assumed to match.
func (r *run) runsVersion(ctx context.Context, id string) bool {
	st, err := r.status(ctx, nil)
	return err != nil || st.Artifact == "" || st.Artifact == id
}
