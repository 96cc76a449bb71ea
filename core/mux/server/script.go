package server

import (
	"context"
	"io"
	"sync"
	"time"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/clipath"
)

// A script's mux (Config.ForScripts) admits each command before serving it. The invariants (R32):
//
//   - It expires scriptMuxLifetime after its start, when a key file of one of its logins changes, and at `fleet mux stop` or
//     `fleet logout`. It then admits no command, so none can use a login that is older than that, even at a jump host.
//   - It also expires when nothing else is left of its systemd service, because a service with ExitType=cgroup waits for it.
//     With KillMode=process, the service's next run therefore logs in again.
//   - An admitted command keeps its connections until it ends, whether they are idle or the mux has expired.
//   - A connection that has been silent must respond before it carries a request, even if other commands use it. Otherwise a
//     machine that has died since would not be unreachable, but might have started the command, and fleet would try for minutes
//     to find out.
//   - A command ends only after the further logins that it has begun, because the end of a container kills the mux without warning.
//   - It exits when it has no client, and has either expired or closed its last connection.

// scriptMuxLifetime keeps a job that runs every minute from outliving the removal of its key.
const scriptMuxLifetime = 10 * time.Minute

const (
	// silenceBeforeTest spares the commands that follow each other directly the test's round trip.
	silenceBeforeTest = time.Second
	// unusedTestTimeout is shorter than a keepalive's, because closing an unused connection costs only a login.
	unusedTestTimeout = 5 * time.Second
)

// admission decides which commands a script's mux serves. It is safe for concurrent use. A nil admission admits all.
type admission struct {
	startedAt time.Time

	mu             sync.Mutex
	isExpired      bool
	keyFileStamps  map[string]string               // by path
	connsByCommand map[string]map[*sharedConn]bool // the running commands, and the connections that they have used
}

func newAdmission() *admission {
	return &admission{startedAt: time.Now(), keyFileStamps: map[string]string{}, connsByCommand: map[string]map[*sharedConn]bool{}}
}

// admit registers a command until leave() is called, unless the mux has expired.
func (d *admission) admit(command string) (leave func(), ok bool) {
	if d == nil {
		return func() {}, true
	}
	if d.checkExpiry() {
		return nil, false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.connsByCommand[command] = map[*sharedConn]bool{}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.connsByCommand, command)
	}, true
}

// checkExpiry looks at the clocks and the key files, and reports whether the mux has expired.
func (d *admission) checkExpiry() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	age := max(time.Since(d.startedAt), time.Since(d.startedAt.Round(0))) // only the wall clock counts a suspend
	d.isExpired = d.isExpired || age >= scriptMuxLifetime
	for file, stamp := range d.keyFileStamps {
		d.isExpired = d.isExpired || clipath.FileStamp(file) != stamp
	}
	return d.isExpired
}

func (d *admission) expire() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isExpired = true
}

// watchKeyFiles is called before a login.
func (d *admission) watchKeyFiles(route *sshconfig.Chain) {
	if d == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	for _, file := range route.KeyFiles() {
		if _, isWatched := d.keyFileStamps[file]; !isWatched {
			d.keyFileStamps[file] = clipath.FileStamp(file)
		}
	}
}

// recordUse makes isHeld true for a connection until the command ends.
func (d *admission) recordUse(command string, w *sharedConn) {
	if d == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if conns := d.connsByCommand[command]; conns != nil {
		conns[w] = true
	}
}

func (d *admission) isHeld(w *sharedConn) bool {
	if d == nil {
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	for _, conns := range d.connsByCommand {
		if conns[w] {
			return true
		}
	}
	return false
}

// serveBegin serves mux.OpBegin.
func (a *requester) serveBegin(ctx context.Context) {
	leave, ok := a.server.admission.admit(a.hello.CommandID)
	a.sendAnswer(mux.Answer{Superseded: !ok})
	if !ok {
		return
	}
	defer leave()

	io.CopyN(io.Discard, a.conn, 1)
	if a.server.OnCommandEnd != nil {
		a.server.OnCommandEnd()
	}
	a.server.awaitFurtherLogins(ctx, a.hello.CommandID)
}

// awaitFurtherLogins gives the further logins that a script's command has begun mux.LoginGrace to finish.
func (s *Server) awaitFurtherLogins(ctx context.Context, command string) {
	if !s.ForScripts {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, mux.LoginGrace)
	defer cancel()

	s.mu.Lock()
	conns := s.sortedConns()
	s.mu.Unlock()

	for _, w := range conns {
		w.mu.Lock()
		t := w.dialing
		w.mu.Unlock()

		if t != nil && w.isForLanes() && t.commandID == command {
			select {
			case <-t.done:
			case <-ctx.Done():
			}
		}
	}
}

// testIfSilent returns when a script's connection has sent something recently, or has ended.
func (a *requester) testIfSilent(ctx context.Context, w *sharedConn) {
	s := a.server
	if !s.ForScripts || w.isForLanes() {
		return
	}

	isHeld := s.admission.isHeld(w)
	w.mu.Lock()
	conn := w.liveConn()
	if conn == nil || conn.SilentFor() < s.silenceBeforeTest {
		w.mu.Unlock()
		return
	}

	arrival := conn.NotifyOnNextData()
	if isHeld || w.clientCount > 1 { // a slow or full link must not cost another command its connection
		s.watchForSilence(w, conn, a, 0)
	} else {
		s.wg.Go(func() { conn.PingOrClose(unusedTestTimeout) })
	}
	w.mu.Unlock()

	select {
	case <-arrival:
	case <-conn.Done(): // at the latest when the keepalive times out
	case <-ctx.Done():
	}
}

// exitIfUnneeded ends a script's mux that has no further use.
func (s *Server) exitIfUnneeded() {
	if s.admission == nil {
		return
	}

	s.mu.Lock()
	hasClients, hasConns := s.clientCount > 0, len(s.conns) > 0
	s.mu.Unlock()

	isStarting := time.Since(s.admission.startedAt) < tickInterval // its first command is about to arrive
	if !hasClients && (s.admission.checkExpiry() || !(hasConns || isStarting)) {
		s.stopAccepting() // a client that has just been accepted is still served
	}
}
