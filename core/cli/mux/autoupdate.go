package mux

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/mux/server"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// The shared fleet-host server runs automatic updates in the background, so they never delay a command or affect its
// output or exit code. A private server, which serves only one command, runs no updates because it exits with that
// command.
const (
	// updateDelay is how long an automatic update waits after a connection opens, so that it does not slow down
	// the first command.
	updateDelay = 2 * time.Second
	// idleCheckInterval is how often the server checks whether a machine with a deferred update has become idle.
	idleCheckInterval = 10 * time.Second
	// maxConcurrentUpdates limits the number of concurrent updates.
	maxConcurrentUpdates = 2
)

// autoUpdater updates machines automatically on behalf of the shared server.
type autoUpdater struct {
	*muxEnv
	updateSlots chan struct{}
}

func newAutoUpdater(e *muxEnv) *autoUpdater {
	return &autoUpdater{e, make(chan struct{}, maxConcurrentUpdates)}
}

// updateWhenIdle updates a machine once it is idle, provided that a newer version is available and --updates allows
// the update.
func (u *autoUpdater) updateWhenIdle(ctx context.Context, m server.UpdateTarget) {
	when := m.Hello.UpdatesPolicy
	looksForUpdates := when == cmdflags.UpdatesOnConnect || when == cmdflags.UpdatesNotice
	if !looksForUpdates || !backoff.Sleep(ctx, updateDelay) {
		return
	}

	dirs := u.ArtifactDirs()
	if d := m.Hello.ExtraArtifactsDir; d != "" {
		dirs = append([]string{d}, dirs...)
	}
	if !artifact.HasNewerVersion(dirs, m.AgentVersion) {
		return
	}

	env, err := u.Sibling() // the mux serves several teams, each with its own plugins
	if err != nil {
		return
	}
	defer env.Close()

	in, link, err := u.openInstaller(env, m)
	if err != nil {
		return // the link was removed meanwhile
	}

	name := printable.Line(link.MachineName)
	for {
		up := wire.MuxAgentUpdate{FromVersion: m.AgentVersion}
		if when == cmdflags.UpdatesNotice {
			if a, err := newerStockArtifact(ctx, u.newArtifactComposer(in, m, dirs), m); err == nil {
				up.State, up.ToVersion = wire.UpdateAvailable, a.Manifest.Version
				m.ReportProgress(up,
					fmt.Sprintf("%s runs %s; fleet update %s installs %s", name, m.AgentVersion, command.Quote(link.MachineName), up.ToVersion))
			}
			return
		}

		attempt := *in
		attempt.ArtifactComposer = u.newArtifactComposer(in, m, dirs)
		doc, err := u.tryUpdate(ctx, env, &attempt, m, link)
		if doc != nil && doc.Artifact != nil {
			up.ToVersion = doc.Artifact.Version
		}
		if errors.Is(err, install.ErrNoNewerVersion) {
			return
		}
		if err != nil {
			up.Detail = fault.Of(err).Msg
		}

		switch code := fault.CodeOf(err); {
		case err == nil:
			up.State = wire.UpdateDone
			m.ReportProgress(up, fmt.Sprintf("%s was updated from %s to %s", name, m.AgentVersion, up.ToVersion))
			return
		case code == wire.CodeDeferred || code == "install_running":
			up.State = wire.UpdateDeferred
			m.ReportProgress(up, "")
		case code == "held":
			up.State = wire.UpdateExcluded
			m.ReportProgress(up, "")
			return
		case code == plugin.CodeNotSynced:
			up.State = wire.UpdateSkipped
			m.ReportProgress(up, fmt.Sprintf("%s was not automatically updated to %s: %s; run fleet plugin sync", name, up.ToVersion, up.Detail))
			return
		case code == artifact.CodePluginKept:
			up.State = wire.UpdateSkipped
			notice := fmt.Sprintf("%s was not automatically updated to %s: %s", name, up.ToVersion, up.Detail)
			if fault.Of(err).Hint == manualUpdateHint {
				notice += "; " + manualUpdateHint + " " + command.Quote(link.MachineName)
			}
			m.ReportProgress(up, notice)
			return
		default:
			up.State = wire.UpdateFailed
			m.ReportProgress(up, fmt.Sprintf("cannot update %s from %s: %s", name, m.AgentVersion, up.Detail))
			return
		}

		if !u.awaitIdle(ctx, m) {
			return
		}
	}
}

// openInstaller returns the install environment and the SSH link needed to update m.
func (u *autoUpdater) openInstaller(env *installenv.Env, m server.UpdateTarget) (*install.Env, localstate.Link, error) {
	p, err := u.Dirs.OpenPlane(m.Hello.PlaneURL)
	if err != nil {
		return nil, localstate.Link{}, err
	}

	links, err := u.cachedPlane(m.Hello.PlaneURL)
	if err != nil {
		return nil, localstate.Link{}, err
	}

	link, found, err := links.Links().Get(m.Hello.MachineID)
	if err == nil && !found {
		err = fault.New(fault.NotFound, "no_destination", "no SSH destination is known for %s", m.Hello.MachineID)
	}
	if err != nil {
		return nil, link, err
	}

	in, err := env.Installer(p, nil)
	if err != nil {
		return nil, link, err
	}

	return in, link, nil
}

// newArtifactComposer returns a new composer. The mux keeps none, because artifacts are large and change while it runs.
func (u *autoUpdater) newArtifactComposer(in *install.Env, m server.UpdateTarget, dirs []string) *addplugins.Composer {
	key := func() (ssh.Signer, func(), error) { return u.loginKeyIfTouchless(m) }
	return &addplugins.Composer{StockDirs: dirs, StockSigners: in.ArtifactSigners,
		PluginCatalog: in.ArtifactComposer.PluginCatalog, SigningKey: key, Notef: u.Notef}
}

// manualUpdateHint is the hint if an update needs the user.
const manualUpdateHint = "run fleet update"

// loginKeyIfTouchless returns the user's key if it signs without a touch. It asks the ssh-agent of the connection, because the
// ssh-agent with which the mux has started may be gone.
func (u *autoUpdater) loginKeyIfTouchless(m server.UpdateTarget) (ssh.Signer, func(), error) {
	plane, err := u.Dirs.OpenPlane(m.Hello.PlaneURL)
	if err != nil {
		return nil, nil, err
	}

	call := *u.Call.Call
	call.Getenv = func(name string) string {
		if socket := m.Conn.Config.IdentityAgent; name == "SSH_AUTH_SOCK" && socket != "" {
			return socket
		}
		return u.Call.Getenv(name)
	}

	key, release, err := keyring.OpenLoginKey(&call, "fleet update --sign-key", "", plane)
	if err != nil {
		return nil, nil, fault.New(fault.Refused, artifact.CodePluginKept, "%s", fault.Of(err).Msg)
	}

	if keyring.NeedsTouch(key) {
		release()
		return nil, nil, fault.New(fault.Refused, artifact.CodePluginKept,
			"cannot update automatically: signing requires touching your security key").WithHint(manualUpdateHint)
	}

	return key, release, nil
}

// newerStockArtifact returns the artifact that an update would install.
func newerStockArtifact(ctx context.Context, artifacts *addplugins.Composer, m server.UpdateTarget) (*artifact.Artifact, error) {
	facts, err := m.Conn.CollectFacts(ctx)
	if err != nil {
		return nil, err
	}
	a, err := artifacts.StockArtifact(facts.GOOS, facts.GOARCH)
	if err == nil && !artifact.IsNewerVersion(a.Manifest.Version, m.AgentVersion) {
		err = install.ErrNoNewerVersion
	}
	return a, err
}

// tryUpdate makes one attempt to update the machine. It fails if sessions are running. The SSH connection is kept
// open during the attempt.
func (u *autoUpdater) tryUpdate(
	ctx context.Context, env *installenv.Env, in *install.Env, m server.UpdateTarget, link localstate.Link,
) (*wire.InstallResult, error) {
	select {
	case u.updateSlots <- struct{}{}:
		defer func() { <-u.updateSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if err := env.UseStoredTeamPlugins(m.Hello.PlaneURL); err != nil { // a pin can change while the update is deferred
		return nil, err
	}

	defer m.HoldOpen()()
	m.ReportProgress(wire.MuxAgentUpdate{FromVersion: m.AgentVersion, State: wire.UpdateRunning}, "")
	return in.AutoUpdateOverConn(ctx, m.Conn, link, m.AgentVersion)
}

// awaitIdle waits until no session runs on the machine. It returns false if the connection
// ends first.
func (u *autoUpdater) awaitIdle(ctx context.Context, m server.UpdateTarget) bool {
	for backoff.Sleep(ctx, idleCheckInterval) {
		if st, err := m.AgentStatus(ctx); err == nil && st.ActiveSessions+st.BusyWorkspaces+st.ActiveForwards+st.ActiveCopies == 0 {
			return true
		}
	}
	return false
}
