package api

import (
	"net/http"
	"strings"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

// copyRecord holds a copy's entries in the activity record, one for each source.
type copyRecord struct {
	log     *activitylog.Record
	entries map[string]*copyEntry // by the member's name, or "" for a single source
	dir     string                // a group's destination, with a final slash
}

type copyEntry struct {
	id      string
	refused bool
	written activitylog.Files
}

// recordCopy records the start of a copy. For a single source that was refused, both ends can be nil.
func (s *Server) recordCopy(r *http.Request, req wire.TreeRequest, src *filecopy.Source, dst *filecopy.Destination) *copyRecord {
	record := &copyRecord{log: s.Sessions.Activity, entries: map[string]*copyEntry{}}
	direction := "to"
	if req.Op == wire.TreeSend {
		direction = "from"
	}

	add := func(name wire.Bytes, path string) {
		a := operation(wire.ActivityCopy, direction, path)
		a.ID = "c_" + strings.TrimPrefix(wire.NewSessionID(), "s_") // all attempts of a copy have the same req.ID
		record.log.Add(r.Context(), a)
		record.entries[string(name)] = &copyEntry{id: a.ID, refused: src != nil && src.Refused(name)}
	}

	switch {
	case req.Group == nil && dst == nil:
		add("", string(req.Path))
	case req.Group == nil:
		add("", dst.Path())
	case dst == nil:
		for _, m := range req.Group.Members {
			add(m.Name, string(m.Path))
		}
	default:
		record.dir = dst.MemberPath("")
		for _, m := range req.Group.Members {
			add(m.Name, dst.MemberPath(string(m.Name)))
		}
	}
	return record
}

// wrote lists a path under its source. It is safe for concurrent use.
func (c *copyRecord) wrote(path string) {
	name := ""
	if c.dir != "" {
		name, _, _ = strings.Cut(strings.TrimPrefix(path, c.dir), "/")
	}
	if entry := c.entries[name]; entry != nil { // an overlong path may have lost the name
		entry.written.Add(path)
	}
}

func (c *copyRecord) end(copied bool) {
	for _, entry := range c.entries {
		c.log.EndCopy(entry.id, copied && !entry.refused, &entry.written)
	}
}
