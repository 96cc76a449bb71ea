package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/agentd/api"
	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/agentd/hostshutdown"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/agentd/watch"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

const socketRetryDelay = 15 * time.Second

// serveSockets serves both UNIX sockets. If it cannot create them, it reports a blocker and tries again.
func (a *Agent) serveSockets(ctx context.Context) {
	watches := &watch.Set{}
	defer watches.Close()

	s := &api.Server{
		Agent:                  a,
		Sessions:               a.sessions,
		Tokens:                 a.apiTokens,
		LogFile:                a.LogFile,
		Logger:                 a.Log,
		Watches:                watches,
		RestartIfGroupsChanged: a.RestartIfGroupsChanged,
		LogoutWarning:          a.logoutWarning,
		Workspaces:             a.workspaces,
		Files:                  &files.Files{Tree: files.Unconfined{}, Home: a.Account.Home, Umask: fs.FileMode(a.Umask)},
	}

	handOver := a.handingOver.Load
	var beside sync.WaitGroup
	defer beside.Wait()

	beside.Go(func() { a.serveLoopback(ctx, s) })
	beside.Go(func() { a.workspaces.SweepKeptLoop(ctx) })
	for ctx.Err() == nil {
		agent, err := api.Listen(filepath.Join(a.Dirs.Runtime, agentpath.AgentSocket), a.HandoverSockets.Take(agentpath.AgentSocket))
		var mint *api.Listener
		if err == nil {
			if mint, err = api.Listen(filepath.Join(a.Dirs.Runtime, agentpath.MintSocket), a.HandoverSockets.Take(agentpath.MintSocket)); err != nil {
				agent.Close()
			}
		}
		if err != nil {
			msg := "cannot create the agent's socket: " + err.Error()
			if old := a.socketListenErr.Swap(&msg); old == nil || *old != msg {
				a.Log.Error("cannot create the sockets", "error", err)
			}
			a.readinessProbes.RecheckAgentBlockers()
			select {
			case <-ctx.Done():
			case <-time.After(socketRetryDelay):
			}
			continue
		}

		a.socketListenErr.Store(nil)
		a.stopIfLatched() // `agentd stop` may have created the latch before the socket existed
		a.readinessProbes.RecheckAgentBlockers()
		sctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() { api.Serve(sctx, s.AgentSocketServer(), agent, handOver); cancel() })
		wg.Go(func() { api.Serve(sctx, s.MintSocketServer(), mint, handOver); cancel() })
		wg.Go(func() { a.awaitSocketFileRemoval(sctx); cancel() })
		wg.Wait()
		a.HandoverSockets.Put(agentpath.AgentSocket, agent.HandoverFiles())
		a.HandoverSockets.Put(agentpath.MintSocket, mint.HandoverFiles())
	}
}

// loopbackSocketName is the name of the loopback listener in HandoverSockets.
const loopbackSocketName = "loopback"

// serveLoopback serves the loopback port, if one is configured. If it cannot open the port, it reports a
// blocker and tries again.
func (a *Agent) serveLoopback(ctx context.Context, s *api.Server) {
	addr := a.LoopbackAddr
	if addr == "" {
		b, err := durable.ReadPrivate(filepath.Join(a.Dirs.Data, agentpath.ListenAddressFile), 256)
		if err != nil {
			a.HandoverSockets.Take(loopbackSocketName).Close()
			if !errors.Is(err, fs.ErrNotExist) {
				a.setLoopbackError(err)
			}
			return
		}
		addr = strings.TrimSpace(string(b))
	}

	for ctx.Err() == nil {
		l, err := api.ListenLoopback(addr, a.HandoverSockets.Take(loopbackSocketName))
		var srv *api.HTTP
		if err == nil {
			if srv, err = s.LoopbackServer(); err != nil {
				l.Close()
			}
		}
		if err == nil {
			a.setLoopbackError(nil)
			at := l.Addr().String()
			a.servedLoopbackAddr.Store(&at)
			api.Serve(ctx, srv, l, a.handingOver.Load)
			a.servedLoopbackAddr.Store(nil)
			a.HandoverSockets.Put(loopbackSocketName, l.HandoverFiles())
			if ctx.Err() != nil {
				return
			}
			err = errors.New("the listener was closed unexpectedly; opening it again")
		}

		a.setLoopbackError(err)
		select {
		case <-ctx.Done():
		case <-time.After(socketRetryDelay):
		}
	}
}

// setLoopbackError records why the loopback port cannot be served. A nil err clears the error.
func (a *Agent) setLoopbackError(err error) {
	if err == nil {
		if a.loopbackErr.Swap(nil) != nil {
			a.readinessProbes.RecheckAgentBlockers()
		}
		return
	}
	msg := "cannot listen on the loopback port: " + err.Error()
	if old := a.loopbackErr.Swap(&msg); old == nil || *old != msg {
		a.Log.Error("cannot serve the loopback port", "error", err)
		a.readinessProbes.RecheckAgentBlockers()
	}
}

// awaitSocketFileRemoval blocks until a socket file has disappeared, so that the caller can recreate it.
func (a *Agent) awaitSocketFileRemoval(ctx context.Context) {
	t := time.NewTicker(socketRetryDelay)
	defer t.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			if a.isDataDirReplaced() {
				a.sendAction(lifecycleAction{kind: actionExitReplaced})
				continue
			}
			for _, name := range []string{agentpath.AgentSocket, agentpath.MintSocket} {
				if _, err := os.Lstat(filepath.Join(a.Dirs.Runtime, name)); err != nil {
					a.Log.Warn("a socket file has disappeared; creating it again", "error", err)
					return
				}
			}
		}
	}
}

// Identity returns the response to GET /v1/identity.
func (a *Agent) Identity() wire.Identity {
	st := a.credentials.Status()
	id := wire.Identity{Schema: wire.SchemaIdentity, ForwardsToHosts: true, Level: wire.CurrentLevel,
		MachineID: st.MachineID, OSAccount: a.Account.Name, UID: a.Account.UID,
		Hostname: a.hostname, PlaneURL: st.PlaneURL, CredentialState: st.State, CredentialGeneration: st.Generation,
		OrderAudience: OrderAudience(a.Dirs.Data), OrderRecipientKey: a.orderEncryptionKey(), AgentVersion: a.Version}
	id.SigningKey = a.publicSigningKey() // after the recipient, which is known only once the key is
	if st.LastAcceptance != nil {
		row := &wire.ConfirmedRecord{MachineID: st.LastAcceptance.MachineID,
			ConfirmedAt: wire.Time{Time: st.LastAcceptance.ConfirmedAt},
			AgeS:        time.Since(st.LastAcceptance.ConfirmedAt).Seconds()}
		row.FirstCheckInPending = !a.stoppedByUser.Load() // the socket can open before the loop exists
		if l := a.checkInLoop.Load(); l != nil {
			row.FirstCheckInPending = l.IsFirstCheckInPending() // before Fresh, because the check-in can end in between
			row.Fresh = l.WasRecentlyAccepted()
			if age, ok := l.LastAcceptedAge(); ok {
				row.AgeS = age.Seconds()
			}
		}
		id.ConfirmedRow = row
	}

	return id
}

// Status returns the response to GET /v1/status.
func (a *Agent) Status() wire.AgentStatus {
	st := a.credentials.Status()
	s := wire.AgentStatus{Schema: wire.SchemaAgent, State: "running", StopLatched: a.stoppedByUser.Load(), Machine: st.MachineID,
		Version: a.Version, PID: os.Getpid(), StartedAt: wire.TimeOrNil(a.startedAt), PlaneURL: st.PlaneURL, CredentialState: st.State,
		CredentialGeneration: st.Generation, ActiveSessions: a.sessions.RunningCount(), Draining: a.draining.Load(),
		DataDir: a.Dirs.Data, SocketPath: filepath.Join(a.Dirs.Runtime, agentpath.AgentSocket)}

	if at := a.servedLoopbackAddr.Load(); at != nil {
		s.ListenAddr = *at
	}

	cert := a.certs.Status()
	s.CredentialKind = cert.CredentialKind
	if cert.Expires != nil {
		s.CertExpiresAt = wire.TimeOrNil(*cert.Expires)
	}

	switch {
	case s.StopLatched:
		s.State = "stopped"
	case st.Revoked:
		s.State = "revoked"
	}

	if dir, id := filepath.Split(a.programDir); filepath.Base(dir) == agentpath.VersionsDir {
		s.ArtifactHash = id
	}

	s.Blockers, s.Probed = a.readinessProbes.Blockers()
	s.FailedProbes = a.readinessProbes.FailedProbes()
	if l := a.checkInLoop.Load(); l != nil {
		s.LastCheckIn = l.LastResult()
	}

	if now, known := a.planeTime(); known {
		s.PlaneTime = wire.TimeOrNil(now)
	}

	return s
}

// Stop handles a stop request. If reason is wire.ReasonPerson, it creates the latch and makes agentd exit. For any
// other reason, it only records why the service manager is about to stop agentd.
func (a *Agent) Stop(reason string) error {
	if reason != wire.ReasonPerson {
		a.mu.Lock()
		a.pendingStopReason, a.stopReasonExpiry = reason, time.Now().Add(stopReasonLifetime)
		a.mu.Unlock()
		return nil
	}
	if err := stopfile.StopLatch(a.Dirs).Set(); err != nil {
		return err
	}
	a.stopIfLatched()
	return nil
}

// stopIfLatched stops the agent if the latch exists.
func (a *Agent) stopIfLatched() {
	if stopfile.StopLatch(a.Dirs).IsSet() && !a.stoppedByUser.Swap(true) {
		a.Log.Info("a person stopped this agent")
		a.sendAction(lifecycleAction{kind: actionStop, reason: wire.ReasonPerson})
	}
}

// announcedStopReason returns the reason passed to a recent Stop call, or "".
func (a *Agent) announcedStopReason() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Now().Before(a.stopReasonExpiry) {
		return a.pendingStopReason
	}
	return ""
}

// reasonForRestart returns the reason that is reported to the plane before a restart.
func (a *Agent) reasonForRestart() string {
	if reason := a.announcedStopReason(); reason != "" {
		return reason
	}
	next, err := filepath.EvalSymlinks(filepath.Join(a.Dirs.Data, agentpath.CurrentLink))
	if err == nil && next != a.programDir {
		return wire.ReasonHandoff
	}
	return wire.ReasonRestart
}

// signalStopReason returns the reason that is reported to the plane when a signal stops agentd.
func (a *Agent) signalStopReason() string {
	if reason := a.announcedStopReason(); reason != "" {
		return reason
	}
	if stopfile.StopLatch(a.Dirs).IsSet() { // `agentd stop` creates the latch before the service manager sends the signal
		return wire.ReasonPerson
	}
	if hostshutdown.IsRebooting() {
		return wire.ReasonReboot
	}
	return wire.ReasonSignal
}

// Start removes the latch and starts the check-ins again.
func (a *Agent) Start() error {
	if err := stopfile.StopLatch(a.Dirs).Clear(); err != nil {
		return err
	}
	a.sendAction(lifecycleAction{kind: actionStart})
	return nil
}

// Restart makes agentd re-execute itself as the version that the `current` symlink points to.
func (a *Agent) Restart() error {
	a.sendAction(lifecycleAction{kind: actionRestart, reason: a.reasonForRestart()})
	return nil
}

// UpdateTrial is a new version to try. agentd rolls back to the old version unless the plane answers a check-in from the
// new one in time.
type UpdateTrial struct {
	ArtifactID     string
	CheckInTimeout time.Duration // time limit for the first answered check-in; 0 means the default
}

var artifactIDPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// StartUpdateTrial makes agentd re-execute itself as another installed version. The `current` symlink keeps pointing to
// the old version until the plane has answered a check-in from the new one.
func (a *Agent) StartUpdateTrial(artifact string, timeout time.Duration) error {
	if !artifactIDPattern.MatchString(artifact) {
		return errors.New("the version must be 64 hexadecimal digits")
	}

	st, err := os.Stat(filepath.Join(a.Dirs.Data, agentpath.VersionsDir, artifact, "agentd"))
	if err != nil || !st.Mode().IsRegular() || st.Mode()&0o100 == 0 {
		return fmt.Errorf("version %s is not installed on this machine", artifact[:12])
	}

	if err := a.checkVersionCanResume(artifact); err != nil {
		return err
	}

	a.sendAction(lifecycleAction{kind: actionRestart, reason: wire.ReasonUpdate, updateTrial: UpdateTrial{artifact, timeout}})
	return nil
}

func (a *Agent) sendAction(next lifecycleAction) {
	select {
	case a.lifecycleActions <- next:
	default: // the main loop is exiting already
	}
}

// SetDraining(true) makes this machine refuse new sessions. SetDraining(false) makes it accept them again. The
// setting survives a restart.
func (a *Agent) SetDraining(on bool) error {
	change := stopfile.DrainLatch(a.Dirs).Clear
	if on {
		change = stopfile.DrainLatch(a.Dirs).Set
	}

	if err := change(); err != nil {
		return err
	}
	if a.draining.Swap(on) != on {
		a.Log.Info("changed the drain setting", "on", on)
	}

	a.readinessProbes.RecheckAgentBlockers()
	return nil
}

// Draining reports whether the machine refuses new sessions.
func (a *Agent) Draining() bool { return a.draining.Load() }

// RunProbes runs the probes and waits for them. It then triggers a check-in to send the results to the plane.
func (a *Agent) RunProbes(ctx context.Context) error {
	defer a.checkInSoon()
	return a.runChecksAndProbes(ctx)
}

// ReloadCredentialsAndProxy rereads the credential files and the proxy setting, and then triggers a check-in.
func (a *Agent) ReloadCredentialsAndProxy() {
	if a.isDataDirReplaced() {
		a.sendAction(lifecycleAction{kind: actionExitReplaced})
		return
	}

	a.repairFiles()
	a.loadProxy()
	a.proxyWatch.RetestNow()
	a.credentials.Reload()
	if a.releases.ForgetFormerIDVersions(a.credentials.MachineID()) {
		a.healthChecks.RunSoon()
	}

	a.certs.Reload()
	a.Log.Info("the credential files were read again", "machine", a.credentials.MachineID())
	a.readinessProbes.RecheckAgentBlockers()
	if l := a.checkInLoop.Load(); l != nil {
		l.NotifyReloaded()
	}
	if a.loadJoinMark() {
		a.claimSoon()
	}
}

// ReloadKeepingConnection rereads the signers and the next proxy setting, and then triggers a check-in. Unlike
// ReloadCredentialsAndProxy, it keeps the connection to the plane, which a proxy with a new password would not let the
// agent reopen.
func (a *Agent) ReloadKeepingConnection() {
	a.repairFiles()
	a.proxyWatch.RetestNow()
	a.readinessProbes.RecheckAgentBlockers()
	a.checkInSoon()
}

// idlesWhenStopped reports whether agentd must stay alive but idle after a stop, because its service manager
// would restart it if it exited.
func (a *Agent) idlesWhenStopped() bool {
	return a.serviceRecord.StayIdleWhenStopped || stopfile.StopLatch(a.Dirs).Temporary()
}
