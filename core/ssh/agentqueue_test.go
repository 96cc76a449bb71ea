package ssh

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowAgentConn is a connection to an ssh-agent that serves as many requests at a time as "serving" holds.
type slowAgentConn struct{ serving, closed chan struct{} }

func (c slowAgentConn) Close() error {
	close(c.closed)
	return nil
}

func (c slowAgentConn) request(takes time.Duration) func() {
	return func() {
		select {
		case c.serving <- struct{}{}:
		case <-c.closed:
			return
		}
		select {
		case <-time.After(takes):
			<-c.serving
		case <-c.closed: // the agent stays stuck
		}
	}
}

func TestWaitBehindOwnSignaturesDoesNotCount(t *testing.T) { // R32
	const never = time.Hour
	const untilRefusal = 25 * time.Second
	for _, tt := range []struct {
		name           string
		logins, atOnce int
		list, sign     time.Duration
		wantFailed     int32
		wantElapsed    time.Duration
	}{
		{"many touches", 40, 1, 0, 2 * time.Second, 0, 80 * time.Second},
		{"slow touches", 3, 1, 0, 40 * time.Second, 0, 120 * time.Second},
		{"parallel agent", 40, 40, 0, time.Second, 0, time.Second},
		{"dead agent", 40, 1, never, 0, 40, sshAgentTimeout},
		{"nobody touches", 40, 1, 0, never, 40, authTimeout},
		{"the token gives up on each request", 16, 1, 0, untilRefusal, 16, authTimeout + 2*untilRefusal},
		{"nobody touches a parallel agent", 40, 40, 0, never, 40, authTimeout},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var queues SSHAgentQueues
				var logins sync.WaitGroup
				var failed atomic.Int32
				serving := make(chan struct{}, tt.atOnce)
				began := time.Now()

				for range tt.logins {
					logins.Go(func() {
						w := sshAgentWaiter{queue: queues.forSocket("socket")}
						conn := slowAgentConn{serving, make(chan struct{})}
						sign := func() error {
							conn.request(tt.sign)()
							if tt.sign == untilRefusal {
								return errors.New("no touch")
							}
							return nil
						}

						if w.runNonSigningRequest(conn, conn.request(tt.list)) != nil || w.sign(conn, sign) != nil {
							failed.Add(1)
						} else if time.Since(began) > authTimeout && w.timeLeftAfterQueuing(authTimeout) <= 0 {
							t.Error("the handshake timed out during the wait")
						}
					})
					synctest.Wait()
				}
				logins.Wait()

				if took := time.Since(began); failed.Load() != tt.wantFailed || took > tt.wantElapsed+queuePollInterval {
					t.Errorf("got %d failures after %v, want %d within %v", failed.Load(), took, tt.wantFailed, tt.wantElapsed)
				}
			})
		})
	}
}

func TestRequestBehindRefusedSignatureIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := new(sshAgentQueue)
		conn := slowAgentConn{make(chan struct{}, 1), make(chan struct{})}
		first, second := sshAgentWaiter{queue: queue}, sshAgentWaiter{queue: queue}

		go first.sign(conn, func() error {
			conn.request(2*sshAgentTimeout - time.Millisecond)() // ends just before the second login checks its limit
			return errors.New("no touch")
		})
		synctest.Wait()

		if err := second.runNonSigningRequest(conn, conn.request(queuePollInterval/2)); err != nil {
			t.Errorf("got %v, want a response", err)
		}
	})
}
