package api

import (
	"context"
	"strings"
	"sync"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

// copyRecord holds a copy's entries in the activity record, one for each source that the copy has reached. It is safe for
// concurrent use.
type copyRecord struct {
	ctx            context.Context // identifies the person
	log            *activitylog.Record
	direction      string
	pathByItem     map[string]string // by the item's name, or "" for a single source
	destinationDir string            // a group's destination, with a final slash

	mu          sync.Mutex
	openEntries map[string]*copyEntry // by the same keys as paths
}

type copyEntry struct {
	id      string
	written activitylog.WrittenFiles
}

// recordCopy records the start of a single source, or prepares to record a group's items. dst can be nil.
func recordCopy(ctx context.Context, log *activitylog.Record, req wire.TreeRequest, dst *filecopy.Destination) *copyRecord {
	c := &copyRecord{ctx: ctx, log: log, direction: "to", pathByItem: map[string]string{}, openEntries: map[string]*copyEntry{}}
	if req.Op == wire.TreeSend {
		c.direction = "from"
	}

	switch {
	case req.Group == nil && dst == nil:
		c.pathByItem[""] = string(req.Path)
	case req.Group == nil:
		c.pathByItem[""] = dst.Path()
	case dst == nil:
		for _, m := range req.Group.Members {
			c.pathByItem[string(m.Name)] = string(m.Path)
		}
	default:
		c.destinationDir = dst.ItemPath("")
		for _, m := range req.Group.Members {
			c.pathByItem[string(m.Name)] = dst.ItemPath(string(m.Name))
		}
	}

	if req.Group == nil {
		c.update("", filecopy.ItemBegun)
	}
	return c
}

// ensureEntry returns a source's open entry, and starts one if necessary. The caller holds c.mu.
func (c *copyRecord) ensureEntry(name string) *copyEntry {
	if c.openEntries[name] == nil {
		a := newActivity(wire.ActivityCopy, c.direction, c.pathByItem[name])
		a.ID = "c_" + strings.TrimPrefix(wire.NewSessionID(), "s_") // all attempts of a copy have the same req.ID
		c.log.Add(c.ctx, a)
		c.openEntries[name] = &copyEntry{id: a.ID}
	}
	return c.openEntries[name]
}

// update records a source's new state.
func (c *copyRecord) update(name string, state filecopy.ItemState) {
	c.mu.Lock()
	defer c.mu.Unlock()

	entry := c.ensureEntry(name)
	if state != filecopy.ItemBegun {
		c.log.AddCopyEnd(entry.id, state == filecopy.ItemFinished, &entry.written)
		delete(c.openEntries, name)
	}
}

// addWrittenPath lists a path under its source, even if the client has written it out of turn.
func (c *copyRecord) addWrittenPath(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	name := ""
	if c.destinationDir != "" {
		name, _, _ = strings.Cut(strings.TrimPrefix(path, c.destinationDir), "/")
	}
	if _, ok := c.pathByItem[name]; ok { // an overlong path may have lost the name
		c.ensureEntry(name).written.Add(path)
	}
}

// end gives the copy's result to the sources that have none yet.
func (c *copyRecord) end(copied bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, entry := range c.openEntries {
		c.log.AddCopyEnd(entry.id, copied, &entry.written)
	}
}
