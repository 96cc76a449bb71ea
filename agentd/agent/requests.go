package agent

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"runtime/debug"
	"sync/atomic"
	"time"

	"fleet.example/fleet/agentd/logfile"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// planeRequestHandler handles one kind of request from the plane (R16).
//
// The check-in loop only passes the request on, so disk access, probes and uploads never delay a check-in (R17). The
// plane repeats an open request in its response to every check-in. If a request is dropped, fails or is
// interrupted by a restart, it simply arrives again.
type planeRequestHandler struct {
	pending           chan planeRequest
	lastAnsweredStamp atomic.Pointer[time.Time] // timestamp of the last request answered since agentd started; nil if none
}

type planeRequest struct {
	requestedAt time.Time
	logLines    int // number of lines to upload; log requests only
}

func newRequestHandler() *planeRequestHandler {
	return &planeRequestHandler{pending: make(chan planeRequest, 1)}
}

// setPending replaces the pending request with the one whose timestamp is `at`. If `at` is nil, the plane has no open
// request, and setPending only drops the pending one. Only the check-in loop calls it, so the channel send never blocks.
func (h *planeRequestHandler) setPending(at *time.Time, lines int) {
	select {
	case <-h.pending:
	default:
	}
	if at != nil {
		h.pending <- planeRequest{*at, lines}
	}
}

// run calls `answer` for each unanswered request until the context ends. On success, `answer` must set h.lastAnsweredStamp.
func (h *planeRequestHandler) run(ctx context.Context, answer func(planeRequest)) {
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-h.pending:
			if last := h.lastAnsweredStamp.Load(); last == nil || !last.Equal(r.requestedAt) {
				answer(r)
			}
		}
	}
}

// The plane can trigger at most `probesPerWindow` probe runs in each `probeWindow`. Further requests wait. A
// compromised plane could otherwise make the machine run its probes after every check-in.
const (
	probesPerWindow = 5
	probeWindow     = 5 * time.Minute
)

// serveProbeRequests runs the probes when the plane asks, until the context ends.
func (a *Agent) serveProbeRequests(ctx context.Context) {
	var ran [probesPerWindow]time.Time
	oldest := 0
	a.probeRequests.run(ctx, func(r planeRequest) {
		if time.Since(ran[oldest]) < probeWindow {
			return
		}
		ran[oldest], oldest = time.Now(), (oldest+1)%len(ran)
		if a.runChecksAndProbes(ctx) == nil {
			a.probeRequests.lastAnsweredStamp.Store(&r.requestedAt)
			a.checkInSoon()
		}
	})
}

// serveLogRequests uploads the log when the plane asks, until the context ends.
func (a *Agent) serveLogRequests(ctx context.Context) {
	logged := ""
	a.logUploadRequests.run(ctx, func(r planeRequest) {
		switch err := a.uploadLogIfUnanswered(ctx, r); {
		case err == nil:
			logged = ""
			a.logUploadRequests.lastAnsweredStamp.Store(&r.requestedAt)
		case ctx.Err() == nil && err.Error() != logged:
			logged = err.Error()
			a.Log.Warn("cannot upload the log; trying again after each check", "error", err)
		}
	})
}

// uploadLogIfUnanswered uploads the log, unless an earlier run of agentd has already answered the same request.
func (a *Agent) uploadLogIfUnanswered(ctx context.Context, r planeRequest) error {
	note, value := filepath.Join(a.Dirs.Data, agentpath.LastLogRequestFile), r.requestedAt.UTC().Format(time.RFC3339Nano)+"\n"
	if b, err := durable.ReadPrivate(note, 256); err == nil && string(b) == value {
		return nil
	}
	defer debug.FreeOSMemory() // give back the several MiB that the log and the compressor use

	// Read in a goroutine, because a read from a hung disk cannot be interrupted. A stuck goroutine does not
	// keep agentd from exiting or restarting.
	read := make(chan []byte, 1)
	go func() { read <- a.LogFile.Tail(cmp.Or(r.logLines, wire.DefaultLogLines)) }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case lines := <-read:
		if err := a.uploadLog(ctx, r.requestedAt, lines); err != nil {
			return err
		}
	}

	a.Log.Info("uploaded the log at the plane's request")
	if err := durable.WriteFile(note, []byte(value), 0o600); err != nil {
		a.Log.Warn("cannot record that the log request was answered", "error", err)
	}

	return nil
}

func (a *Agent) uploadLog(ctx context.Context, request time.Time, lines []byte) error {
	if a.stoppedByUser.Load() {
		return errors.New("a user stopped this agent")
	}

	packed, truncated := logtext.CompressTail(logfile.RedactPaths(lines))
	c, cred, err := a.checkInLoop.Load().NewDedicatedClient()
	if err != nil {
		return err
	}
	defer c.Close()

	client, ok := c.(*plane.Client)
	if !ok {
		return errors.New("this connection does not support uploads")
	}

	return client.UploadLog(ctx, cred, request, packed, truncated)
}
