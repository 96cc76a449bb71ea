package api

import (
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

const (
	auditPageSize    = 1000
	maxAuditPageSize = 5000
	// auditChunkSize is how many entries a request holds in memory at once. An entry for a label change can be 20
	// KB long.
	auditChunkSize = 50
)

// listAudit handles GET /v1/audit. Its query parameters are since (RFC 3339), machine (an
// ID), after (a sequence number) and limit.
func (a *API) listAudit(c *call) error {
	f := store.AuditFilter{Limit: auditPageSize}
	for k, v := range c.r.URL.Query() {
		var err error
		switch k {
		case "since":
			f.Since, err = time.Parse(time.RFC3339Nano, v[0])
		case "after":
			f.AfterSeq, err = strconv.ParseUint(v[0], 10, 63)
		case "limit":
			f.Limit, err = strconv.Atoi(v[0])
			if f.Limit < 1 || f.Limit > maxAuditPageSize {
				return badRequestf("limit must be from 1 to %d", maxAuditPageSize)
			}
		case "machine":
			if f.Machine = v[0]; !wire.IsMachineID(f.Machine) {
				return badRequestf(`"machine" must be a machine ID`)
			}
		default:
			return badRequestf("unknown filter %.64q", k)
		}
		if err != nil || len(v) != 1 {
			return badRequestf("%s is malformed", k)
		}
	}

	left := f.Limit
	f.Limit = min(left, auditChunkSize)
	doc, err := a.Store.Audit(c.ctx(), f)
	if err != nil {
		return err
	}

	return a.streamArray(c, wire.Audit{Schema: doc.Schema, Head: doc.Head, Entries: []wire.AuditEntry{}}, func(add func(any) error) error {
		for {
			for _, e := range doc.Entries {
				if e.Seq > doc.Head.Seq { // this entry is newer than the head already sent to the client
					return nil
				}
				if err := add(e); err != nil {
					return err
				}
			}

			if left -= len(doc.Entries); left == 0 || len(doc.Entries) < f.Limit {
				return nil
			}

			f.AfterSeq, f.Limit = doc.Entries[len(doc.Entries)-1].Seq, min(left, auditChunkSize)
			more, err := a.Store.Audit(c.ctx(), f)
			if err != nil {
				return err
			}
			doc.Entries = more.Entries
		}
	})
}

func (a *API) getAuditHead(c *call) error {
	return c.respondOrFail(a.Store.AuditHead(c.ctx()))
}
