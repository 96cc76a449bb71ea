package authorizedkeys

import (
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
)

// share is a file that holds a list's version, on a file system that the test controls.
type share struct {
	Keeper
	answers  chan struct{} // closed while the share is up
	delay    time.Duration // of each write
	newest   int64
	written  []int64
	removed  []string // of the last write
	caughtUp int
}

func newDeadShare() *share {
	s := &share{answers: make(chan struct{})}
	s.Read = func([]string) ([]string, error) {
		<-s.answers
		return nil, nil
	}
	s.Write = func(list signerfile.TeamList, isCurrent func() bool) error {
		<-s.answers
		time.Sleep(s.delay)
		if isCurrent() {
			s.written = append(s.written, list.Version)
			s.removed = list.RemovedFingerprints
		}
		return nil
	}
	s.NewestList = func(removed []string) (signerfile.TeamList, error) {
		return signerfile.TeamList{Version: s.newest, RemovedFingerprints: removed}, nil
	}
	s.OnCaughtUp = func(error) { s.caughtUp++ }
	return s
}

func (s *share) deliver(removed ...string) error {
	s.newest++
	return s.Sync(signerfile.TeamList{Version: s.newest, RemovedFingerprints: removed})
}

func (s *share) read() error {
	_, err := s.PresentFingerprints(nil)
	return err
}

func TestLateWriteUsesNewestList(t *testing.T) { // R43, R49
	for name, firstAccess := range map[string]func(*share) error{
		"a write hangs": func(s *share) error { return s.deliver("ira") },
		"a read hangs":  (*share).read,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newDeadShare()
				start := time.Now()
				for i, err := range []error{firstAccess(s), s.deliver("ira"), s.deliver("mo"), s.read()} {
					if !errors.Is(err, ErrUnresponsive) {
						t.Errorf("call %d: got %v, want %v", i, err, ErrUnresponsive)
					}
				}
				if waited := time.Since(start); waited != responseTimeout {
					t.Errorf("the callers waited %v, want only the first to wait %v", waited, responseTimeout)
				}

				close(s.answers)
				synctest.Wait()
				if !slices.Equal(s.written, []int64{s.newest}) || !slices.Equal(s.removed, []string{"ira", "mo"}) {
					t.Errorf("wrote the lists %v and removed %q, want only list %d and both keys", s.written, s.removed, s.newest)
				}
				if err := s.read(); err != nil || s.caughtUp != 1 {
					t.Errorf("after the stall: got %v and %d notifications, want no error and one", err, s.caughtUp)
				}
			})
		})
	}
}

func TestRemovalIsUnconfirmedUntilSlowWriteEnds(t *testing.T) { // R49
	synctest.Test(t, func(t *testing.T) {
		s := newDeadShare()
		s.delay = time.Minute
		close(s.answers)

		s.deliver("ira")
		time.Sleep(s.delay) // the first write was dropped, and the second is under way
		synctest.Wait()
		s.deliver("mo")
		for range 1000 {
			if s.read() == nil {
				break
			}
			time.Sleep(time.Second)
		}
		if !slices.Equal(s.written, []int64{2}) {
			t.Errorf("the file can be read after the lists %v were written, want only list 2", s.written)
		}
	})
}

func TestResponsiveFileIsWrittenBeforeSyncReturns(t *testing.T) {
	s := newDeadShare()
	close(s.answers)
	if err := s.deliver(); err != nil || len(s.written) != 1 || s.caughtUp != 0 {
		t.Errorf("got %v, the lists %v and %d notifications, want one write", err, s.written, s.caughtUp)
	}
}

func TestOutdatedWriteLeavesNoFile(t *testing.T) { // R49
	home := t.TempDir()
	_, err := SyncTeamBlockIf(Path(home), teamList(t), func() bool { return false })
	if files, _ := os.ReadDir(home + "/.ssh"); err != nil || len(files) > 0 {
		t.Errorf("got %v and the files %v, want neither", err, files)
	}
}
