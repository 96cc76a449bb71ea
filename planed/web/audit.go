package web

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// shownEntry is an audit entry. Machine and Name are set if its subject is a machine.
type shownEntry struct {
	wire.AuditEntry
	Machine, Name string
}

// auditList is the data for the Audit page.
type auditList struct {
	Entries []shownEntry // newest first
	Next    string       // link to older entries
}

// auditData handles GET /audit.
func (p *Pages) auditData(r *http.Request, _ visitor) (any, error) {
	end, err := beforeParam(r)
	if err != nil {
		return nil, err
	}

	head, err := p.Store.AuditHead(r.Context())
	if err != nil {
		return nil, err
	}
	if end == 0 || end > head.Seq {
		end = head.Seq + 1
	}

	first := end - min(end-1, pageRows)
	log, err := p.Store.Audit(r.Context(), store.AuditFilter{After: first - 1, Limit: pageRows})
	out := &auditList{}
	for _, e := range slices.Backward(log.Entries) {
		if e.Seq >= end {
			continue
		}
		shown := shownEntry{AuditEntry: e}
		if id, ok := strings.CutPrefix(e.Subject, "machine:"); ok {
			shown.Machine = id
			_, shown.Name = p.machineOf(r.Context(), id)
		}
		out.Entries = append(out.Entries, shown)
	}

	if len(out.Entries) == pageRows && first > 1 {
		out.Next = nextPageQuery(r, "before", strconv.FormatUint(first, 10))
	}

	return out, err
}
