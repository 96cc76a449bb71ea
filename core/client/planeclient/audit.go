package planeclient

import (
	"context"
	"errors"
	"net/url"
	"strconv"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// AuditFilter selects audit entries. An entry must match every non-zero field.
type AuditFilter struct {
	Since     time.Time
	MachineID string // a machine ID
	AfterSeq  uint64 // only entries whose Seq is higher than this
}

const (
	// auditPageSize is how many entries one request asks for.
	auditPageSize = 1000
	// auditTimeout limits the total time spent fetching the pages of one audit query. A plane could otherwise send
	// new entries forever.
	auditTimeout = time.Hour
)

// Audit returns all selected entries.
func (c *Client) Audit(ctx context.Context, f AuditFilter) (wire.Audit, error) {
	all := wire.Audit{Schema: wire.SchemaAudit}
	memory := 0
	var err error
	all.Head, err = c.EachAuditEntry(ctx, f, func(e wire.AuditEntry, size int) error {
		memory += size
		all.Entries = append(all.Entries, e)
		return checkListMemory(memory, "select fewer entries with --since, or print them with fleet audit --jsonl")
	})
	return all, err
}

// EachAuditEntry calls each() for every selected entry, in the order of Seq. `memory` is the entry's approximate size in
// bytes. EachAuditEntry sends as many requests as necessary, and holds one page of entries in memory. It returns the head
// of the audit log from the last response. This head is never older than the last entry passed to each().
func (c *Client) EachAuditEntry(ctx context.Context, f AuditFilter, each func(e wire.AuditEntry, memory int) error) (wire.AuditHead, error) {
	return c.eachAuditEntry(ctx, f, func(_ wire.AuditHead, e *auditEntry) error { return each(e.AuditEntry, e.memoryBytes) })
}

var errPastHead = errors.New("the audit entry is newer than the head of the log")

// EachAuditEntryUpToHead is like EachAuditEntry, but first calls begin() with the current head of the audit log. It
// skips entries that are appended after that head.
func (c *Client) EachAuditEntryUpToHead(ctx context.Context, f AuditFilter, begin func(wire.AuditHead), each func(e *wire.AuditEntry, memory int) error) error {
	var first *wire.AuditHead
	last, err := c.eachAuditEntry(ctx, f, func(head wire.AuditHead, e *auditEntry) error {
		if first == nil {
			first = new(head)
			begin(head)
		}
		if head != *first && e.Seq > first.Seq {
			return errPastHead
		}
		return each(&e.AuditEntry, e.memoryBytes)
	})
	if err != nil && !errors.Is(err, errPastHead) {
		return err
	}

	if first == nil {
		begin(last)
	}

	return nil
}

// eachAuditEntry passes every entry to each(), along with the audit head from the same response.
func (c *Client) eachAuditEntry(ctx context.Context, f AuditFilter, each func(wire.AuditHead, *auditEntry) error) (wire.AuditHead, error) {
	for left := auditTimeout; ; {
		began := time.Now()
		page, err := c.fetchAuditPage(ctx, f, min(left, requestTimeout))
		if err != nil {
			return page.Head, err
		}

		// Time spent in each() does not count toward the limit, because each() may block while a person reads
		// the output.
		if left -= time.Since(began); left <= 0 {
			return page.Head, fault.New(fault.Failure, wire.CodeTooLarge, "the plane did not send the complete audit log within %s", auditTimeout).
				WithHint("select fewer entries with fleet audit --since")
		}

		for _, e := range page.entries {
			if e.Seq <= f.AfterSeq {
				return page.Head, fault.New(fault.Failure, "audit_broken", "the audit log is not valid: the plane sent entry %d after entry %d", e.Seq, f.AfterSeq)
			}
			if err := each(page.Head, &e); err != nil {
				return page.Head, err
			}
			f.AfterSeq = e.Seq
		}

		if len(page.entries) < auditPageSize {
			return page.Head, nil
		}
	}
}

type auditPage struct {
	wire.Audit
	entries []auditEntry
}

type auditEntry struct {
	wire.AuditEntry
	memoryBytes int
}

// fetchAuditPage requests one page of entries.
func (c *Client) fetchAuditPage(ctx context.Context, f AuditFilter, limit time.Duration) (p auditPage, err error) {
	q := url.Values{"limit": {strconv.Itoa(auditPageSize)}}
	if !f.Since.IsZero() {
		q.Set("since", f.Since.UTC().Format(time.RFC3339Nano))
	}
	if f.MachineID != "" {
		q.Set("machine", f.MachineID)
	}
	if f.AfterSeq > 0 {
		q.Set("after", strconv.FormatUint(f.AfterSeq, 10))
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	memory := 0
	err = c.fetchRows(ctx, wire.PathAudit+"?"+q.Encode(), "entries", &p.Audit, func(e wire.AuditEntry, size int) error {
		if len(p.entries) == auditPageSize {
			return fault.New(fault.Failure, "audit_broken", "the plane sent more than the %d audit entries that fleet asked for", auditPageSize)
		}
		size += 256 + 64*len(e.Detail)
		memory += size
		p.entries = append(p.entries, auditEntry{e, size})
		if memory > maxPageBytes {
			return tooLargeError("a page of the plane's audit log", maxPageBytes)
		}
		return nil
	})

	return p, err
}

// AuditHead returns the sequence number and hash of the last audit entry.
func (c *Client) AuditHead(ctx context.Context) (wire.AuditHead, error) {
	return c.request[wire.AuditHead](ctx, "GET", wire.PathAuditHead, nil)
}
