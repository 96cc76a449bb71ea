package mux

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/mux/server"
	"fleet.example/fleet/core/workstation/operator"
)

// The shared fleet-host server runs automatic updates in the background, so they never delay a command or affect its
// output or exit code. A private server, which serves only one command, runs no updates because it exits with that
// command.
const (
	// updateAfter is how long an automatic update waits after a connection opens, so that it does not slow down
	// the first command.
	updateAfter = 2 * time.Second
	// idleCheckEvery is how often the server checks whether a machine with a deferred update has become idle.
	idleCheckEvery = 10 * time.Second
	// updatesAtOnce limits the number of concurrent updates.
	updatesAtOnce = 2
)

// autoUpdater updates machines automatically on behalf of the shared server.
type autoUpdater struct {
	*muxEnv
	slots chan struct{}
}

func newAutoUpdater(e *muxEnv) *autoUpdater {
	return &autoUpdater{e, make(chan struct{}, updatesAtOnce)}
}

// attend updates a machine once it is idle, provided that a newer version is available and --updates allows
// the update.
func (u *autoUpdater) attend(ctx context.Context, m server.Upkept) {
	when := m.Hello.Updates
	if when != operator.UpdatesOnConnect && when != operator.UpdatesNotice || !backoff.Sleep(ctx, updateAfter) {
		return
	}
	dirs := u.ArtifactDirs()
	if d := m.Hello.Artifacts; d != "" {
		dirs = append([]string{d}, dirs...)
	}
	if !artifact.Offers(dirs, m.Runs) {
		return
	}
	in, link, err := u.open(m, dirs)
	if err != nil {
		return // the link was removed meanwhile
	}
	name := printable.Line(link.Name)
	for {
		up := wire.MuxUpdate{From: m.Runs}
		if when == operator.UpdatesNotice {
			if a, err := available(ctx, in, m); err == nil {
				up.State, up.To = wire.UpdateAvailable, a.Manifest.Version
				m.Say(up, fmt.Sprintf("%s runs %s; fleet update %s installs %s", name, m.Runs, command.Quote(link.Name), up.To))
			}
			return
		}
		doc, err := u.once(ctx, in, m, link)
		if doc != nil && doc.Artifact != nil {
			up.To = doc.Artifact.Version
		}
		if errors.Is(err, install.ErrNothing) {
			return
		}
		if err != nil {
			up.Detail = fault.Of(err).Msg
		}
		switch code := fault.CodeOf(err); {
		case err == nil:
			up.State = wire.UpdateDone
			m.Say(up, fmt.Sprintf("%s was updated from %s to %s", name, m.Runs, up.To))
			return
		case code == wire.CodeDeferred || code == "install_running":
			up.State = wire.UpdateDeferred
			m.Say(up, "")
		case code == "held":
			up.State = wire.UpdateHeld
			m.Say(up, "")
			return
		default:
			up.State = wire.UpdateFailed
			m.Say(up, fmt.Sprintf("cannot update %s from %s: %s", name, m.Runs, up.Detail))
			return
		}
		if !u.untilIdle(ctx, m) {
			return
		}
	}
}

// open returns the install environment and the SSH link needed to update m.
func (u *autoUpdater) open(m server.Upkept, dirs []string) (*install.Env, operator.Link, error) {
	p, err := u.Dirs.OpenPlane(m.Hello.Plane)
	if err != nil {
		return nil, operator.Link{}, err
	}
	links, err := u.linksOf(m.Hello.Plane)
	if err != nil {
		return nil, operator.Link{}, err
	}
	link, found, err := links.Link(m.Hello.Machine)
	if err == nil && !found {
		err = fault.New(fault.NotFound, "no_destination", "no SSH destination is known for %s", m.Hello.Machine)
	}
	if err != nil {
		return nil, link, err
	}
	in, err := u.Installer(p, nil)
	if err != nil {
		return nil, link, err
	}
	signers := in.Signers
	in.Artifact = func(goos, goarch string) (*artifact.Artifact, error) {
		return artifact.Find(dirs, goos, goarch, signers)
	}
	return in, link, nil
}

// available returns the artifact that an update would install.
func available(ctx context.Context, in *install.Env, m server.Upkept) (*artifact.Artifact, error) {
	facts, err := m.Conn.Facts(ctx)
	if err != nil {
		return nil, err
	}
	a, err := in.Artifact(facts.GOOS, facts.GOARCH)
	if err == nil && !artifact.Newer(a.Manifest.Version, m.Runs) {
		err = install.ErrNothing
	}
	return a, err
}

// once makes one attempt to update the machine. It fails if sessions are running. The SSH connection is kept
// open during the attempt.
func (u *autoUpdater) once(ctx context.Context, in *install.Env, m server.Upkept, link operator.Link) (*wire.Install, error) {
	select {
	case u.slots <- struct{}{}:
		defer func() { <-u.slots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer m.Busy()()
	m.Say(wire.MuxUpdate{From: m.Runs, State: wire.UpdateRunning}, "")
	return in.UpdateOver(ctx, m.Conn, link, m.Runs)
}

// untilIdle waits until no session runs on the machine. It returns false if the connection
// ends first.
func (u *autoUpdater) untilIdle(ctx context.Context, m server.Upkept) bool {
	for backoff.Sleep(ctx, idleCheckEvery) {
		if st, err := m.Status(ctx); err == nil && st.Sessions+st.Workspaces+st.Forwards+st.Copies == 0 {
			return true
		}
	}
	return false
}
