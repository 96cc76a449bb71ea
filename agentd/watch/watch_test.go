package watch

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// waitTimeout limits every wait.
const waitTimeout = 60 * time.Second

type fataler interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
}

func open(t fataler, dir string) *os.File {
	t.Helper()
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// follower reads the events of a watch.
type follower struct {
	t    fataler
	r    *Reader
	rest []wire.WatchEvent
	seen []string
}

// next returns the next event.
func (f *follower) next() wire.WatchEvent {
	f.t.Helper()
	if len(f.rest) == 0 {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()

		b, err := f.r.Next(ctx, nil, 64<<10)
		if err != nil || len(b) == 0 {
			f.t.Fatalf("no more events: %v; so far: %s", err, f.seen)
		}

		for line := range bytes.Lines(b) {
			var ev wire.WatchEvent
			if err := json.Unmarshal(line, &ev); err != nil {
				f.t.Fatal(err)
			}
			f.rest = append(f.rest, ev)
		}
	}

	ev := f.rest[0]
	f.rest = f.rest[1:]
	f.seen = append(f.seen, describe(ev))
	return ev
}

func describe(ev wire.WatchEvent) string {
	s := ev.Event
	for _, word := range []string{string(ev.FromPath), string(ev.Path), ev.Reason} {
		if word != "" {
			s += " " + word
		}
	}

	if ev.IsDirectory {
		s += "/"
	}
	if ev.Error != nil {
		s += " " + ev.Error.Code
	}

	return s
}

// replica is the copy of a tree that a client builds from the events.
type replica struct {
	entries map[string]bool // whether the entry at each path is a directory
	lost    int             // number of overflow events
}

func (r *replica) apply(ev wire.WatchEvent) {
	path, from := string(ev.Path), string(ev.FromPath)
	switch ev.Event {
	case wire.WatchOverflow:
		r.entries, r.lost = map[string]bool{}, r.lost+1
	case wire.WatchExists, wire.WatchCreated:
		if was, there := r.entries[path]; there && was && !ev.IsDirectory {
			r.remove(path)
		}
		r.entries[path] = ev.IsDirectory
	case wire.WatchRemoved:
		r.remove(path)
	case wire.WatchRenamed:
		moved := map[string]bool{path: ev.IsDirectory}
		for p, dir := range r.entries {
			if rest, below := strings.CutPrefix(p, from+"/"); below {
				moved[path+"/"+rest] = dir
			}
		}
		r.remove(from)
		r.remove(path)
		maps.Copy(r.entries, moved)
	}
}

func (r *replica) remove(path string) {
	for p := range r.entries {
		if p == path || strings.HasPrefix(p, path+"/") {
			delete(r.entries, p)
		}
	}
}

// sync applies events to `known` until it reflects all changes made before the call. To find that point, sync creates
// a marker file and waits for its event.
func (f *follower) sync(known *replica, dir string) {
	f.t.Helper()
	for n := 0; ; n++ {
		name := fmt.Sprint("settled-", len(f.seen), "-", n)
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			f.t.Fatal(err)
		}

		for {
			ev := f.next()
			known.apply(ev)
			if ev.Event == wire.WatchCreated && string(ev.Path) == name {
				return
			}
			// After an overflow, the new listing can report the marker file before the events of earlier changes have
			// arrived. In that case, try again with another marker file.
			if _, there := known.entries[name]; there && ev.Event == wire.WatchReady {
				break
			}
		}
	}
}
