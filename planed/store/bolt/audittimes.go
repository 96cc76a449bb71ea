package bolt

import (
	"bytes"
	"strconv"
	"sync"
	"time"
)

// auditSpan is how many consecutive audit entries share one time in auditTimes.
const auditSpan = 1024

// auditTimes lets a search by time skip the old parts of the audit log. A binary search would miss
// entries, because times do not always ascend: a clock can be set back, and a restore repeats
// changes with their old times.
//
// No entry of a span is later than the time of the span. Open notes every entry while it surveys the
// file, and the writer notes each new entry before the commit. After a failed commit, a time can be
// too late, which only makes a search read this span.
type auditTimes struct {
	mu     sync.Mutex
	latest map[uint64]time.Time // by sequence number divided by auditSpan
}

func (a *auditTimes) note(seq uint64, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest == nil {
		a.latest = map[uint64]time.Time{}
	}
	if at.After(a.latest[seq/auditSpan]) {
		a.latest[seq/auditSpan] = at
	}
}

// noteRecord is for survey.record. It reads only the start of an entry. The order of the fields
// never changes, because the hash of the entry covers it.
func (a *auditTimes) noteRecord(bucket string, value []byte) {
	if bucket != string(bucketAudit) {
		return
	}
	number, rest, _ := bytes.Cut(bytes.TrimPrefix(value, []byte(`{"seq":`)), []byte(`,"at":"`))
	text, _, _ := bytes.Cut(rest, []byte(`"`))
	var at time.Time
	if seq, err := strconv.ParseUint(string(number), 10, 64); err == nil && at.UnmarshalText(text) == nil {
		a.note(seq, at)
	}
}

// skip returns seq, or a higher number if all entries in between are older than since.
func (a *auditTimes) skip(seq uint64, since time.Time) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	for {
		if latest, known := a.latest[seq/auditSpan]; !known || !latest.Before(since) {
			return seq
		}
		seq += auditSpan - seq%auditSpan
	}
}
