package agentclient

import (
	"context"
	"encoding/base64"
	"io"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
)

type prepareOutputKey struct{}

// prepareOutputSink receives the output of a prepare script.
type prepareOutputSink struct{ out io.Writer }

// WithPrepareOutput returns a context that makes RunSession and CreateSession copy the output of the workspace's prepare script
// to "out".
func WithPrepareOutput(ctx context.Context, out io.Writer) context.Context {
	return context.WithValue(ctx, prepareOutputKey{}, &prepareOutputSink{out})
}

// prepareOutputSinkOf returns the sink for a request, or nil.
func prepareOutputSinkOf(ctx context.Context, path string) *prepareOutputSink {
	if f, ok := ctx.Value(prepareOutputKey{}).(*prepareOutputSink); ok && path == wire.PathSessions {
		return f
	}
	return nil
}

// requestHeaderLine returns the HTTP header line that requests the script's output.
func (s *prepareOutputSink) requestHeaderLine() string {
	if s == nil {
		return ""
	}
	return wire.HeaderPrepareOutput + ": follow\r\n"
}

// awaitFinalResponse calls next() until it gets the final HTTP response. Interim (1xx) responses carry the prepare script's
// output, which is copied to s.out.
func (s *prepareOutputSink) awaitFinalResponse(next func() (*http.Response, error)) (*http.Response, error) {
	if s == nil {
		return next()
	}

	resp, err := next()
	last := byte('\n')
	for ; err == nil && resp.StatusCode == http.StatusProcessing; resp, err = next() {
		if piece, _ := base64.StdEncoding.DecodeString(resp.Header.Get(wire.HeaderPrepareOutput)); len(piece) > 0 {
			s.out.Write(piece) // a write error must not prevent the session from starting
			last = piece[len(piece)-1]
		}
	}

	if last != '\n' {
		io.WriteString(s.out, "\n")
	}

	return resp, err
}
