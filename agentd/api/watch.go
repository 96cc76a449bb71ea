package api

import (
	"net/http"
	"time"

	"fleet.example/fleet/agentd/watch"
)

const (
	// readerStallTimeout is how long a client may stop reading before agentd disconnects it. The client can then
	// reconnect and resume with the resume token from its last event.
	readerStallTimeout = 10 * time.Minute
	// eventBatchBytes is approximately how many bytes of events are sent in one write.
	eventBatchBytes = 64 << 10
)

// streamFileChanges streams the changes of a file or directory until the client disconnects.
func (s *Server) streamFileChanges(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	f, release, err := s.filesForToken(r)
	if err != nil {
		return err
	}

	target, err := f.OpenForWatch(q.Get("path"))
	release()
	if err != nil {
		return err
	}

	reader, err := s.Watches.Open(watch.Target{Dir: target.Dir, Path: target.DirPath, OnlyEntryName: target.EntryName,
		MayOpenByPath: !f.IsConfined(), TokenWorkspace: workspaceScopeOf(r),
		Shallow: q.Has("shallow"), ReportExisting: q.Has("initial")}, q.Get("from"))
	if err != nil {
		return err
	}
	defer reader.Close()

	rc := http.NewResponseController(w)
	defer rc.SetWriteDeadline(time.Time{})

	w.Header().Set("Content-Type", "application/jsonl")
	w.WriteHeader(http.StatusOK)
	rc.Flush()

	buf := make([]byte, 0, eventBatchBytes+4<<10)
	for {
		buf, err = reader.Next(r.Context(), buf[:0], eventBatchBytes)
		if err != nil || len(buf) == 0 {
			return nil
		}
		rc.SetWriteDeadline(time.Now().Add(readerStallTimeout))
		if _, err = w.Write(buf); err != nil || rc.Flush() != nil {
			return nil
		}
	}
}
