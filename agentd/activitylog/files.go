package activitylog

import (
	"encoding/json"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// maxPathListBytes limits the paths of one copy, in bytes of JSON, so that large copies do not displace the rest of the record.
const maxPathListBytes = 4 << 10

// WrittenFiles collects the paths that a copy writes. It is safe for concurrent use.
type WrittenFiles struct {
	mu               sync.Mutex
	paths            []string
	encodedPathBytes int
	omittedCount     int
}

// Add lists a path, or only counts it if the list is full.
func (f *WrittenFiles) Add(path string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.omittedCount == 0 {
		text, _ := json.Marshal(path) // every string has an encoding
		f.encodedPathBytes += len(text) + len(",")
	}
	if f.encodedPathBytes > maxPathListBytes {
		f.omittedCount++
		return
	}
	f.paths = append(f.paths, path)
}

// AddCopyEnd records that a copy has ended now.
func (r *Recorder) AddCopyEnd(id string, succeeded bool, written *WrittenFiles) {
	if r != nil {
		r.appendActivity(wire.Activity{SessionOrCopyID: id, EndedAt: wire.Time{Time: time.Now()},
			Result: ResultText(succeeded), WrittenFiles: written.paths, MoreFilesCount: written.omittedCount})
	}
}
