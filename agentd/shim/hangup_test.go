package shim

import (
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// commandInput stands for the standard input of a command.
type commandInput struct{ closed atomic.Bool }

func (*commandInput) Write(b []byte) (int, error) { return len(b), nil }

func (in *commandInput) Close() error {
	in.closed.Store(true)
	return nil
}

func TestSessionHangsUpThreeMinutesAfterItsLastClient(t *testing.T) {
	const never = 24 * time.Hour
	lose := func(t *testing.T, s *session) {
		nc, _ := s.attach(t, "rsync")
		nc.Close()
	}

	for name, c := range map[string]struct {
		hangUp bool
		client func(t *testing.T, s *session)
		after  time.Duration // from the return of client()
	}{
		"no client comes":    {true, func(*testing.T, *session) {}, 3 * time.Minute},
		"connection is lost": {true, lose, 3 * time.Minute},
		"client returns and is lost again": {true, func(t *testing.T, s *session) {
			lose(t, s)
			time.Sleep(2 * time.Minute)
			lose(t, s)
		}, 3 * time.Minute},
		"client returns and stays": {true, func(t *testing.T, s *session) {
			lose(t, s)
			time.Sleep(2 * time.Minute)
			nc, r := s.attach(t, "rsync")
			t.Cleanup(func() { nc.Close() })
			go keepUp(nc, r)
		}, never},
		"session can be resumed": {false, lose, never},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				stdin := new(commandInput)
				stdout, err := os.Open(os.DevNull)
				if err != nil {
					t.Fatal(err)
				}
				defer stdout.Close()
				s := newLimitedTestSession(t, dir)
				s.cfg.HangUpOnDisconnect = c.hangUp
				s.adoptCommand(&command{job: &job{}, stdin: stdin, outputs: []*os.File{stdout}})
				c.client(t, s)

				time.Sleep(c.after - time.Second)
				synctest.Wait()
				if stdin.closed.Load() {
					t.Fatal("the session has hung up too early")
				}
				if c.after == never {
					return
				}
				time.Sleep(time.Second)
				synctest.Wait()
				if _, err := stdout.Stat(); err == nil || !stdin.closed.Load() {
					t.Errorf("the input is closed: %t; the output: %v", stdin.closed.Load(), err)
				}
			})
		})
	}
}
