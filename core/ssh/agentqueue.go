package ssh

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"
)

// An ssh-agent usually serves one request at a time, so with a key that needs a touch, parallel logins wait behind each
// other's signatures. That wait must not count toward their time limits. Requests are still sent immediately, and only
// successful signatures extend a limit, so a fast agent loses no parallelism and a dead one gains no time. A ProxyCommand
// that reaches its host counts as a signature, because its ssh may have used the same agent.

const (
	// queuePollInterval is how often a waiting request polls the other requests.
	queuePollInterval = time.Second
	// maxSSHAgentWait limits a request that the ssh-agent ignores while it serves others.
	maxSSHAgentWait = 10 * time.Minute
)

// SSHAgentQueues tracks the signatures that a process has requested from its ssh-agents. The zero value is ready, and is
// safe for concurrent use.
type SSHAgentQueues struct {
	bySocket sync.Map // of *sshAgentQueue
}

// forSocket returns the queue of an ssh-agent. If q is nil, that queue is not shared.
func (q *SSHAgentQueues) forSocket(socket string) *sshAgentQueue {
	if q == nil {
		return new(sshAgentQueue)
	}
	queue, _ := q.bySocket.LoadOrStore(socket, new(sshAgentQueue))
	return queue.(*sshAgentQueue)
}

type sshAgentQueue struct {
	pendingSignatures atomic.Int32              // signatures that have no response yet
	lastSignedAt      atomic.Pointer[time.Time] // when the last one succeeded
	lastRefusedAt     atomic.Pointer[time.Time] // when the last one failed
	lastAttendedAt    atomic.Pointer[time.Time] // see noteSignature
}

// isBusy reports whether the ssh-agent is signing, or has had no time to serve the requests behind a refused signature.
func (q *sshAgentQueue) isBusy() bool {
	if q.pendingSignatures.Load() > 0 {
		return true
	}
	last := q.lastRefusedAt.Load()
	return last != nil && time.Since(*last) < queuePollInterval
}

func (q *sshAgentQueue) markSigned() { q.lastSignedAt.Store(new(time.Now())) }

// sshAgentWaiter applies time limits to one login's requests to an ssh-agent.
type sshAgentWaiter struct {
	queue        *sshAgentQueue
	lastQueuedAt atomic.Pointer[time.Time] // when the login last waited behind another one
}

// runNonSigningRequest runs a request that needs no touch.
func (w *sshAgentWaiter) runNonSigningRequest(conn io.Closer, request func()) error {
	return w.runWithTimeout(conn, sshAgentTimeout, request, w.queue.isBusy)
}

// sign runs a request for a signature. Other open signatures do not extend its limit, or they would wait for each other.
func (w *sshAgentWaiter) sign(conn io.Closer, request func() error) error {
	w.queue.pendingSignatures.Add(1)
	defer w.queue.pendingSignatures.Add(-1)

	var err error
	if timeout := w.runWithTimeout(conn, authTimeout, func() { err = request() }, func() bool { return false }); timeout != nil {
		return timeout
	}
	if err == nil {
		w.queue.markSigned()
	} else {
		w.queue.lastRefusedAt.Store(new(time.Now()))
	}
	return err
}

// runWithTimeout restarts the limit whenever the queue advances, and does not enforce it while isHeld returns true. After a timeout
// it closes conn, which must end the request.
func (w *sshAgentWaiter) runWithTimeout(conn io.Closer, limit time.Duration, request func(), isHeld func() bool) error {
	began := time.Now()
	done := make(chan struct{})
	go func() {
		defer close(done)
		request()
	}()

	tick := time.NewTicker(queuePollInterval)
	defer tick.Stop()

	for since := began; ; {
		select {
		case <-done:
			return nil
		case <-tick.C:
		}

		held := isHeld() // read first, because a signature advances the queue before it leaves
		if last := w.queue.lastSignedAt.Load(); last != nil && last.After(since) {
			since = *last
			w.lastQueuedAt.Store(last)
		}
		if held {
			w.lastQueuedAt.Store(new(time.Now()))
		}

		isLate := !held && time.Since(since) >= limit
		if isLate || time.Since(began) >= maxSSHAgentWait {
			conn.Close()
			<-done
			return sshAgentTimeoutError(limit)
		}
	}
}

func sshAgentTimeoutError(limit time.Duration) error {
	return fmt.Errorf("no response within %v", limit)
}

// timeLeftAfterQueuing returns what remains of a time limit that starts again after each wait behind another login.
func (w *sshAgentWaiter) timeLeftAfterQueuing(limit time.Duration) time.Duration {
	if last := w.lastQueuedAt.Load(); last != nil {
		return time.Until(last.Add(limit))
	}
	return 0
}

// queuedAgentSigner is a key in an ssh-agent that signs through an sshAgentWaiter.
type queuedAgentSigner struct {
	ssh.AlgorithmSigner
	waiter    *sshAgentWaiter
	agentConn io.Closer
}

func (s queuedAgentSigner) Sign(random io.Reader, data []byte) (*ssh.Signature, error) {
	return s.SignWithAlgorithm(random, data, "")
}

func (s queuedAgentSigner) SignWithAlgorithm(random io.Reader, data []byte, algorithm string) (signature *ssh.Signature, err error) {
	defer s.waiter.queue.noteSignature(s.PublicKey(), time.Now())
	err = s.waiter.sign(s.agentConn, func() (err error) {
		signature, err = s.AlgorithmSigner.SignWithAlgorithm(random, data, algorithm)
		return err
	})
	return signature, err
}
