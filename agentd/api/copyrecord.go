package api

import (
	"context"
	"strings"
	"sync"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

// copyActivity holds a copy's entries in the activity record, one for each source that the copy has reached. It is safe for
// concurrent use.
type copyActivity struct {
	actorCtx            context.Context // identifies the person
	recorder            *activitylog.Recorder
	direction           string
	pathByItem          map[string]string // by the item's name, or "" for a single source
	groupDestinationDir string            // a group's destination, with a final slash

	mu          sync.Mutex
	openEntries map[string]*copyActivityEntry // by the same keys as pathByItem
}

type copyActivityEntry struct {
	activityID string
	written    activitylog.WrittenFiles
}

// beginCopyActivity records the start of a single source, or prepares to record a group's items. dst can be nil.
func beginCopyActivity(ctx context.Context, log *activitylog.Recorder, req wire.TreeRequest, dst *filecopy.Destination) *copyActivity {
	c := &copyActivity{actorCtx: ctx, recorder: log, direction: "to", pathByItem: map[string]string{}, openEntries: map[string]*copyActivityEntry{}}
	if req.Op == wire.TreeSend {
		c.direction = "from"
	}

	switch {
	case req.SourceGroup == nil && dst == nil:
		c.pathByItem[""] = string(req.Path)
	case req.SourceGroup == nil:
		c.pathByItem[""] = dst.DisplayPath()
	case dst == nil:
		for _, m := range req.SourceGroup.Members {
			c.pathByItem[string(m.DestName)] = string(m.SourcePath)
		}
	default:
		c.groupDestinationDir = dst.ItemDisplayPath("")
		for _, m := range req.SourceGroup.Members {
			c.pathByItem[string(m.DestName)] = dst.ItemDisplayPath(string(m.DestName))
		}
	}

	if req.SourceGroup == nil {
		c.recordItemState("", filecopy.ItemBegun)
	}
	return c
}

// ensureEntry returns a source's open entry, and starts one if necessary. The caller holds c.mu.
func (c *copyActivity) ensureEntry(name string) *copyActivityEntry {
	if c.openEntries[name] == nil {
		a := newActivity(wire.ActivityCopy, c.direction, c.pathByItem[name])
		a.SessionOrCopyID = "c_" + strings.TrimPrefix(wire.NewSessionID(), "s_") // all attempts of a copy have the same req.CopyID
		c.recorder.Add(c.actorCtx, a)
		c.openEntries[name] = &copyActivityEntry{activityID: a.SessionOrCopyID}
	}
	return c.openEntries[name]
}

// recordItemState records a source's new state.
func (c *copyActivity) recordItemState(name string, state filecopy.ItemState) {
	c.mu.Lock()
	defer c.mu.Unlock()

	entry := c.ensureEntry(name)
	if state != filecopy.ItemBegun {
		c.recorder.AddCopyEnd(entry.activityID, state == filecopy.ItemFinished, &entry.written)
		delete(c.openEntries, name)
	}
}

// addWrittenPath lists a path under its source, even if the client has written it out of turn.
func (c *copyActivity) addWrittenPath(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	name := ""
	if c.groupDestinationDir != "" {
		name, _, _ = strings.Cut(strings.TrimPrefix(path, c.groupDestinationDir), "/")
	}
	if _, ok := c.pathByItem[name]; ok { // an overlong path may have lost the name
		c.ensureEntry(name).written.Add(path)
	}
}

// endOpenEntries gives the copy's result to the sources that have none yet.
func (c *copyActivity) endOpenEntries(copied bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, entry := range c.openEntries {
		c.recorder.AddCopyEnd(entry.activityID, copied, &entry.written)
	}
}
