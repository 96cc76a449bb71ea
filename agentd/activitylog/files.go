package activitylog

import (
	"encoding/json"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// maxFilesText limits the paths of one copy, in bytes of JSON, so that large copies do not displace the rest of the record.
const maxFilesText = 4 << 10

// Files collects the paths that a copy writes. It is safe for concurrent use.
type Files struct {
	mu    sync.Mutex
	paths []string
	size  int
	more  int
}

// Add lists a path, or only counts it if the list is full.
func (f *Files) Add(path string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.more == 0 {
		text, _ := json.Marshal(path) // every string has an encoding
		f.size += len(text) + len(",")
	}
	if f.size > maxFilesText {
		f.more++
		return
	}
	f.paths = append(f.paths, path)
}

// EndCopy records that a copy has ended now.
func (r *Record) EndCopy(id string, succeeded bool, written *Files) {
	if r != nil {
		r.write(wire.Activity{ID: id, EndedAt: wire.Time{Time: time.Now()}, Result: Result(succeeded), Files: written.paths, MoreFiles: written.more})
	}
}
