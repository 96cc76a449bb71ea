package api

import (
	"context"
	"encoding/base64"
	"net/http"
	"slices"
	"time"

	"fleet.example/fleet/agentd/workspace"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxPreparePiece is the maximum number of bytes of script output in one interim (1xx) HTTP response.
	maxPreparePiece = 16 << 10
	// prepareWriteTimeout is how long a client can stall the prepare script by not reading the output. After
	// that, the connection is treated as lost.
	prepareWriteTimeout = 2 * time.Minute
)

// withPrepareScriptOutput returns the context for preparing the request's workspace. If the client sent
// wire.HeaderPrepareOutput, the prepare script's output is streamed to the client.
func withPrepareScriptOutput(w http.ResponseWriter, r *http.Request) context.Context {
	if r.Header.Get(wire.HeaderPrepareOutput) == "" {
		return r.Context()
	}
	out := interimResponseWriter{w}
	out.send(nil)
	return workspace.WithScriptOutput(r.Context(), out)
}

// interimResponseWriter sends bytes in interim (1xx) HTTP responses. After a failed write, net/http cancels the
// request.
type interimResponseWriter struct{ w http.ResponseWriter }

func (i interimResponseWriter) Write(p []byte) (int, error) {
	for piece := range slices.Chunk(p, maxPreparePiece) {
		i.send(piece)
	}
	return len(p), nil
}

func (i interimResponseWriter) send(piece []byte) {
	conn := http.NewResponseController(i.w)
	conn.SetWriteDeadline(time.Now().Add(prepareWriteTimeout))
	defer conn.SetWriteDeadline(time.Time{})
	i.w.Header().Set(wire.HeaderPrepareOutput, base64.StdEncoding.EncodeToString(piece))
	i.w.WriteHeader(http.StatusProcessing)
	i.w.Header().Del(wire.HeaderPrepareOutput)
}
