package web

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// shownAuditEntry is an audit entry. Machine and Name are set if its subject is a machine.
type shownAuditEntry struct {
	wire.AuditEntry
	Machine, Name string
}

// auditList is the data for the Audit page.
type auditList struct {
	Entries []shownAuditEntry // newest first
	Next    string            // link to older entries
}

// auditPageData handles GET /audit.
func (p *Pages) auditPageData(r *http.Request, _ signedInUser) (any, error) {
	end, err := parseBeforeCursor(r)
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
	log, err := p.Store.Audit(r.Context(), store.AuditFilter{AfterSeq: first - 1, Limit: pageRows})
	out := &auditList{}
	for _, e := range slices.Backward(log.Entries) {
		if e.Seq >= end {
			continue
		}
		shown := shownAuditEntry{AuditEntry: e}
		if id, ok := strings.CutPrefix(e.Subject, "machine:"); ok {
			shown.Machine = id
			_, shown.Name = p.machineAndDisplayName(r.Context(), id)
		}
		out.Entries = append(out.Entries, shown)
	}

	if len(out.Entries) == pageRows && first > 1 {
		out.Next = nextPageQuery(r, "before", strconv.FormatUint(first, 10))
	}

	return out, err
}
