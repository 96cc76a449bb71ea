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

// A script's mux (Config.ScriptLease) admits each command before serving it. The invariants (R32):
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

// ScriptLease decides which commands a script's mux serves, and until when. It is safe for concurrent use. A nil lease admits all.
type ScriptLease struct {
	startedAt time.Time

	mu             sync.Mutex
	isExpired      bool
	keyFileStamps  map[string]string               // by path
	connsByCommand map[string]map[*sharedConn]bool // the running commands, and the connections that they have used
}

// NewScriptLease returns a lease that begins now.
func NewScriptLease() *ScriptLease {
	return &ScriptLease{startedAt: time.Now(), keyFileStamps: map[string]string{}, connsByCommand: map[string]map[*sharedConn]bool{}}
}

func (s *Server) isForScripts() bool { return s.ScriptLease != nil }

// admit registers a command until leave() is called, unless the mux has expired.
func (l *ScriptLease) admit(command string) (leave func(), ok bool) {
	if l == nil {
		return func() {}, true
	}
	if l.checkExpiry() {
		return nil, false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.connsByCommand[command] = map[*sharedConn]bool{}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.connsByCommand, command)
	}, true
}

// checkExpiry looks at the clocks and the key files, and reports whether the mux has expired.
func (l *ScriptLease) checkExpiry() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	age := max(time.Since(l.startedAt), time.Since(l.startedAt.Round(0))) // only the wall clock counts a suspend
	l.isExpired = l.isExpired || age >= scriptMuxLifetime
	for file, stamp := range l.keyFileStamps {
		l.isExpired = l.isExpired || clipath.FileStamp(file) != stamp
	}
	return l.isExpired
}

func (l *ScriptLease) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isExpired = true
}

// watchKeyFiles is called before a login.
func (l *ScriptLease) watchKeyFiles(route *sshconfig.Chain) {
	if l == nil {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, file := range route.KeyFiles() {
		if _, isWatched := l.keyFileStamps[file]; !isWatched {
			l.keyFileStamps[file] = clipath.FileStamp(file)
		}
	}
}

// recordUse makes isHeld true for a connection until the command ends.
func (l *ScriptLease) recordUse(command string, w *sharedConn) {
	if l == nil {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if conns := l.connsByCommand[command]; conns != nil {
		conns[w] = true
	}
}

func (l *ScriptLease) isHeld(w *sharedConn) bool {
	if l == nil {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conns := range l.connsByCommand {
		if conns[w] {
			return true
		}
	}
	return false
}

// serveBegin serves mux.OpBegin.
func (req *requester) serveBegin(ctx context.Context) {
	leave, ok := req.server.ScriptLease.admit(req.hello.CommandID)
	req.sendAnswer(mux.Answer{Superseded: !ok})
	if !ok {
		return
	}
	defer leave()

	io.CopyN(io.Discard, req.conn, 1)
	if req.server.OnCommandEnd != nil {
		req.server.OnCommandEnd()
	}
	req.server.awaitFurtherLogins(ctx, req.hello.CommandID)
}

// awaitFurtherLogins gives the further logins that a script's command has begun mux.LoginGrace to finish.
func (s *Server) awaitFurtherLogins(ctx context.Context, command string) {
	if !s.isForScripts() {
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
func (req *requester) testIfSilent(ctx context.Context, w *sharedConn) {
	s := req.server
	if !s.isForScripts() || w.isForLanes() {
		return
	}

	isHeld := s.ScriptLease.isHeld(w)
	w.mu.Lock()
	conn := w.liveConn()
	if conn == nil || conn.SilentFor() < s.silenceBeforeTest {
		w.mu.Unlock()
		return
	}

	arrival := conn.NotifyOnNextData()
	if isHeld || w.clientCount > 1 { // a slow or full link must not cost another command its connection
		s.watchForSilence(w, conn, req, 0)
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
	if !s.isForScripts() {
		return
	}

	s.mu.Lock()
	hasClients, hasConns := s.clientCount > 0, len(s.conns) > 0
	s.mu.Unlock()

	isStarting := time.Since(s.ScriptLease.startedAt) < tickInterval // its first command is about to arrive
	isUnused := !hasConns && !isStarting
	if !hasClients && (s.ScriptLease.checkExpiry() || isUnused) {
		s.stopAccepting() // a client that has just been accepted is still served
	}
}
