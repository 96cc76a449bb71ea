package bolt

import (
	"bytes"
	"strconv"
	"sync"
	"time"
)

// auditSpan is the granularity of the auditTimeIndex index, which keeps one timestamp per this many audit entries.
const auditSpan = 1024

// auditTimeIndex lets a search by time skip the old parts of the audit log. A binary search would miss entries,
// because times do not always ascend: a clock can be set back, and a restore replays changes with their
// original times.
//
// For each span, auditTimeIndex keeps an upper bound on the times of its entries. Open notes every entry while it
// validates the file, and the writer notes each new entry before the commit. A failed commit can leave a bound
// too high, which only makes a search read that span needlessly.
type auditTimeIndex struct {
	mu           sync.Mutex
	latestBySpan map[uint64]time.Time // by sequence number divided by auditSpan
}

func (a *auditTimeIndex) record(seq uint64, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latestBySpan == nil {
		a.latestBySpan = map[uint64]time.Time{}
	}
	if at.After(a.latestBySpan[seq/auditSpan]) {
		a.latestBySpan[seq/auditSpan] = at
	}
}

// recordFromBucket is called for each record while Open validates the file. It parses only the start of an audit
// entry. This is safe because the entry's hash depends on the field order, so that order never changes.
func (a *auditTimeIndex) recordFromBucket(bucket string, value []byte) {
	if bucket != string(bucketAudit) {
		return
	}
	number, rest, _ := bytes.Cut(bytes.TrimPrefix(value, []byte(`{"seq":`)), []byte(`,"at":"`))
	text, _, _ := bytes.Cut(rest, []byte(`"`))
	var at time.Time
	if seq, err := strconv.ParseUint(string(number), 10, 64); err == nil && at.UnmarshalText(text) == nil {
		a.record(seq, at)
	}
}

// skipOlderSpans advances seq past any spans that contain only entries from before the given time.
func (a *auditTimeIndex) skipOlderSpans(seq uint64, since time.Time) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	for {
		if latest, known := a.latestBySpan[seq/auditSpan]; !known || !latest.Before(since) {
			return seq
		}
		seq += auditSpan - seq%auditSpan
	}
}
