package server

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// warnInterval limits each kind of warning, because anyone can cause them.
const warnInterval = time.Hour

// httpLog receives the log lines of net/http, with addresses already removed. Most of these lines
// report a client that closed its connection.
type httpLog struct {
	log              hclog.Logger
	oldTLSWarnedAt   atomic.Pointer[time.Time] // when the last warning about an old version of TLS was logged
	handoverWarnedAt atomic.Pointer[time.Time] // likewise for a failed handover
}

func (h *httpLog) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	switch {
	case strings.Contains(line, "panic"):
		h.log.Error("a request failed", "error", line)
	case strings.Contains(line, "client offered only unsupported versions") && claimWarningIfDue(&h.oldTLSWarnedAt):
		h.log.Warn("refused a client that does not offer TLS 1.3", "hint", "if nginx is in front of the plane, add: proxy_ssl_protocols TLSv1.3;")
	case strings.Contains(line, errHandoverFailed.Error()) && claimWarningIfDue(&h.handoverWarnedAt):
		h.log.Warn("a client cannot reach the depot through this port", "error", line, "hint", "check that depotd is running with its current unit")
	default:
		h.log.Debug("http", "event", line)
	}

	return len(p), nil
}

func claimWarningIfDue(warned *atomic.Pointer[time.Time]) bool {
	last := warned.Load()
	if last != nil && time.Since(*last) < warnInterval {
		return false
	}
	return warned.CompareAndSwap(last, new(time.Now()))
}
