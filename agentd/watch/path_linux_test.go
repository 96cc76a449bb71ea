//go:build !portable

package watch

import (
	"context"
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWatchEndsWhenItsPathLeadsElsewhere(t *testing.T) { // R35
	t.Run("the link is switched", func(t *testing.T) {
		dir := t.TempDir()
		must(t, os.Mkdir(dir+"/1", 0o700), os.Mkdir(dir+"/2", 0o700), os.Symlink("1", dir+"/current"), os.Symlink("2", dir+"/next"))
		f := startWatch(t, newSet(t), Target{Path: dir + "/current"})
		must(t, os.Rename(dir+"/next", dir+"/current"), os.WriteFile(dir+"/1/f", nil, 0o600))
		f.wantGone()
	})

	t.Run("a parent is renamed", func(t *testing.T) {
		dir := t.TempDir()
		must(t, os.MkdirAll(dir+"/app/conf", 0o700))
		f := startWatch(t, newSet(t), Target{Path: dir + "/app/conf"})
		must(t, os.Rename(dir+"/app", dir+"/old"))
		f.wantGone()
	})
}

func (f *follower) wantGone() {
	f.t.Helper()
	if ev := f.next(); ev.Event != wire.WatchEnded || ev.Error.Code != wire.CodeWatchGone {
		f.t.Fatalf("next: got %v, want ev.Event = wire.WatchEnded and ev.Error.Code = wire.CodeWatchGone", describe(ev))
	}
}

// The test withholds all of fsnotify's events, as kqueue does for the names after a dangling link.
func TestNameScanFindsFilesAfterADanglingLink(t *testing.T) { // R35
	dir := t.TempDir()
	must(t, os.Symlink("dana@box.1234", dir+"/.#lock"))
	w := &watch{target: Target{Dir: open(t, dir), Path: dir, MayOpenByPath: true}, events: newEventQueue("x")}
	defer w.target.Dir.Close()

	l, err := newFsnotifyScan(&w.target)
	must(t, err)
	l.changes = nil
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.run(ctx, l, false)
	}()
	defer func() { cancel(); <-ended }()

	reader, _ := w.events.attach(0)
	f := &follower{t: t, r: &Reader{watch: w, readerID: reader}}
	if ev := f.next(); ev.Event != wire.WatchReady {
		t.Fatalf("next: got %v, want ev.Event = wire.WatchReady", describe(ev))
	}

	must(t, os.WriteFile(dir+"/new", nil, 0o600))
	f.want("created new")
	must(t, os.Remove(dir+"/.#lock"))
	f.want("removed .#lock")
}
