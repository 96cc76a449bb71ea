package server

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// oldTLSEvery limits the warnings about old versions of TLS, because anybody can cause them.
const oldTLSEvery = time.Hour

// httpLog receives the log lines of net/http, with addresses already removed. Most of these lines
// report a client that closed its connection.
type httpLog struct {
	log    hclog.Logger
	oldTLS atomic.Pointer[time.Time] // when the last warning about an old version of TLS was logged
}

func (h *httpLog) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	switch {
	case strings.Contains(line, "panic"):
		h.log.Error("a request failed", "error", line)
	case strings.Contains(line, "client offered only unsupported versions") && h.oldTLSDue():
		h.log.Warn("refused a client that does not offer TLS 1.3", "hint", "if nginx is in front of the plane, add: proxy_ssl_protocols TLSv1.3;")
	default:
		h.log.Debug("http", "event", line)
	}
	return len(p), nil
}

func (h *httpLog) oldTLSDue() bool {
	last := h.oldTLS.Load()
	if last != nil && time.Since(*last) < oldTLSEvery {
		return false
	}
	return h.oldTLS.CompareAndSwap(last, new(time.Now()))
}
