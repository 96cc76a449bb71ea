package watch

import (
	"context"
	"errors"
	"maps"
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// The scan for systems without inotify reports new and deleted entries, also in new
// directories, and the end of the watch.
func TestNameScanReportsChangesAndEnd(t *testing.T) { // R35
	dir := t.TempDir() + "/d"
	do := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	do(os.MkdirAll(dir+"/a/b", 0o700))
	target := Target{Dir: open(t, dir), Path: dir, MayOpenByPath: true, ReportExisting: true}
	defer target.Dir.Close()

	l, err := newFsnotifyScan(&target)
	if err != nil {
		t.Fatal(err)
	}

	w := &watch{target: target, events: newEventQueue("x")}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.run(ctx, l, false)
	}()
	defer func() { cancel(); <-ended }()

	n, _ := w.events.attach(0)
	f := &follower{t: t, r: &Reader{watch: w, readerID: n}}
	known := &replica{entries: map[string]bool{}}
	f.sync(known, dir)
	do(os.MkdirAll(dir+"/x/y/z", 0o700), os.WriteFile(dir+"/x/y/f", []byte("f"), 0o600), os.Rename(dir+"/a", dir+"/x/a"), os.Remove(dir+"/x/y/z"))

	want := map[string]bool{"x": true, "x/y": true, "x/y/f": false, "x/a": true, "x/a/b": true}
	for {
		f.sync(known, dir)
		got := maps.Clone(known.entries)
		for path := range got {
			if _, there := want[path]; !there && len(path) > 7 && path[:7] == "settled" {
				delete(got, path)
			}
		}
		if maps.Equal(got, want) {
			break // if not equal, wait for more events: this scan does not order the events of different directories
		}
	}

	do(os.RemoveAll(dir))
	for ev := f.next(); ev.Event != wire.WatchEnded; ev = f.next() {
	}
}

// The name scan refuses a watch that is limited to a workspace, because it opens paths by name, and such a path could
// lead out of the workspace.
func TestNameScanRefusesWorkspaceScope(t *testing.T) { // R33
	dir := t.TempDir()
	var refused *wire.Refusal
	if _, err := newFsnotifyScan(&Target{Path: dir}); !errors.As(err, &refused) || refused.Code != wire.CodeForbidden {
		t.Fatalf("newFsnotifyScan: got %v, want a refusal as forbidden", err)
	}
}
