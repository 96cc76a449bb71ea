package localstate

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"sync"
)

// linkWriter combines concurrent link changes into one write. A command for many machines therefore does
// not compete with itself for the file lock. Each change is durable when updateLinks returns.
type linkWriter struct {
	writeMu sync.Mutex // held during a write; guards linkChange.err
	mu      sync.Mutex // guards the "pending" field
	pending []*linkChange
}

type linkChange struct {
	apply func(map[string]Link)
	err   error
}

var errUnchanged = errors.New("no link has changed")

// updateLinks applies change() to the links, and saves them if anything changed.
func (s Links) updateLinks(ctx context.Context, change func(map[string]Link)) error {
	w, own := &s.linkStore().writer, &linkChange{apply: change}
	w.mu.Lock()
	w.pending = append(w.pending, own)
	w.mu.Unlock()

	w.writeMu.Lock()
	defer w.writeMu.Unlock()
	w.mu.Lock()
	changes := w.pending // may not include this call's change, if an earlier write already applied it
	w.pending = nil
	w.mu.Unlock()
	if len(changes) > 0 {
		// Canceling one caller must not make the others fail. UpdateJSON has its own deadline.
		err := s.writeLinks(context.WithoutCancel(ctx), changes)
		for _, c := range changes {
			c.err = err
		}
	}
	return own.err
}

func (s Links) writeLinks(ctx context.Context, changes []*linkChange) error {
	var f linkFile
	err := s.plane.updateJSON(ctx, "links.json", &f, func() error {
		if f.LinksByID == nil {
			f.LinksByID = map[string]Link{}
		}
		before := maps.Clone(f.LinksByID)
		for _, c := range changes {
			c.apply(f.LinksByID)
		}
		if reflect.DeepEqual(before, f.LinksByID) {
			return errUnchanged
		}
		return nil
	})
	if errors.Is(err, errUnchanged) {
		return nil
	}

	return err
}
