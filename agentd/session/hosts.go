package session

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/shim"
)

// sessionHost is a reusable agentd-shim process that runs one session at a time. agentd writes each session's
// configuration to configPipe and reads replies from replyPipe. When configPipe is closed, the process
// finishes its session and exits, so idle session hosts never outlive agentd.
type sessionHost struct {
	configPipe, replyPipe *os.File
}

// launchHost starts a session host.
func (m *Manager) launchHost() (*sessionHost, error) {
	in, inW, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	ready, readyW, err := os.Pipe()
	if err != nil {
		in.Close()
		inW.Close()
		return nil, err
	}

	cmd := &exec.Cmd{Path: m.ShimPath, Args: []string{"agentd-shim"}, Env: []string{}, Dir: "/",
		Stdin: in, ExtraFiles: []*os.File{readyW}, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	err = cmd.Start()
	in.Close()

	readyW.Close()
	if err != nil {
		inW.Close()
		ready.Close()
		return nil, fmt.Errorf("cannot start session host: %w", err)
	}

	m.hostPIDs.add(cmd.Process.Pid)
	cmd.Process.Release() // no Wait here, because the session host can outlive agentd; see ReapHostsLoop
	return &sessionHost{inW, ready}, nil
}

// sendConfig sends the configuration of a session to the session host. The session host starts
// nothing unless it receives the whole configuration.
func (h *sessionHost) sendConfig(config []byte, deadline time.Time) error {
	h.configPipe.SetWriteDeadline(deadline)
	if _, err := h.configPipe.Write(append(config, '\n')); err != nil {
		return fmt.Errorf("cannot configure session host: %w", err)
	}
	return nil
}

// waitIdle waits until the session host has finished its session. It returns false if the session host cannot
// be reused.
func (h *sessionHost) waitIdle() bool {
	h.replyPipe.SetReadDeadline(time.Time{})
	said := make([]byte, 1)
	n, err := h.replyPipe.Read(said)
	return err == nil && n == 1 && said[0] == shim.IdleMessage
}

func (h *sessionHost) close() error { return errors.Join(h.configPipe.Close(), h.replyPipe.Close()) }

// Commands often come in bursts, and a short command spends most of its time on process startup. After a
// session has ended, agentd therefore keeps its session host for the next session. It keeps at most maxIdleHosts
// idle session hosts. They exit once no session has started or ended for the duration `idleHostLifetime`. If no session
// host is idle, PrestartHost starts one in advance.
const (
	idleHostLifetime = time.Minute
	maxIdleHosts     = 4
)

// hostPool is the pool of reusable session hosts. Those in `idle` are waiting for a session. Each one in `busy` is running a
// session, and a goroutine waits for that session to end.
type hostPool struct {
	mu          sync.Mutex
	idle        []*sessionHost
	busy        map[*sessionHost]struct{}
	prestarting bool // PrestartHost is starting a session host
	closed      bool
	idleTimer   *time.Timer
	wg          sync.WaitGroup
}

// takeIdle removes and returns the most recently used idle session host, or nil if none is idle.
func (p *hostPool) takeIdle() *sessionHost {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.idle) - 1
	if n < 0 {
		return nil
	}
	h := p.idle[n]
	p.idle = slices.Delete(p.idle, n, n+1)
	return h
}

// PrestartHost starts a session host in the background, unless one is already idle. Call it when a session is likely
// to be requested soon.
func (m *Manager) PrestartHost() {
	s := &m.hosts
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed || s.prestarting || len(s.idle) > 0 {
		return
	}

	s.prestarting = true
	s.wg.Go(func() {
		h, err := m.launchHost()
		s.mu.Lock()
		defer s.mu.Unlock()

		s.prestarting = false
		switch {
		case err != nil: // nothing to do: the next request will fail with the same error
		case s.closed:
			h.close()
		default:
			s.idle = append(s.idle, h)
			s.resetIdleTimer()
		}
	})
}

// reuseWhenDone waits in the background until h's session has ended. Then it calls ended() and keeps h for the next
// session.
func (p *hostPool) reuseWhenDone(h *sessionHost, ended func()) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		h.close()
		return
	}

	if p.busy == nil {
		p.busy = map[*sessionHost]struct{}{}
	}

	p.busy[h] = struct{}{}
	p.resetIdleTimer()
	p.wg.Go(func() {
		ok := h.waitIdle()
		ended()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.busy, h)
		if !ok || p.closed || len(p.idle) >= maxIdleHosts {
			h.close()
			return
		}
		p.idle = append(p.idle, h)
		p.resetIdleTimer()
	})
}

// resetIdleTimer restarts the timer that shuts down idle session hosts. The caller holds the mutex.
func (p *hostPool) resetIdleTimer() {
	if p.idleTimer == nil {
		p.idleTimer = time.AfterFunc(idleHostLifetime, p.closeIdle)
	} else {
		p.idleTimer.Reset(idleHostLifetime)
	}
}

// closeIdle ends all idle session hosts.
func (p *hostPool) closeIdle() {
	for h := p.takeIdle(); h != nil; h = p.takeIdle() {
		h.close()
	}
}

// close disconnects from all session hosts. Each of them finishes its session, if it has one, and
// exits.
func (p *hostPool) close() {
	p.mu.Lock()
	p.closed = true
	if p.idleTimer != nil {
		p.idleTimer.Stop()
	}
	for h := range p.busy {
		h.close()
	}
	p.mu.Unlock()
	p.closeIdle()
	p.wg.Wait()
}
