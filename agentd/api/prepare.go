package api

import (
	"context"
	"encoding/base64"
	"net/http"
	"slices"
	"time"

	"fleet.example/fleet/agentd/workspace"
	"fleet.example/fleet/core/wire"
)

const (
	// maxPreparePiece is how many bytes of output one interim response carries.
	maxPreparePiece = 16 << 10
	// prepareWriteTimeout is how long a client that reads nothing can pause the prepare script. After that,
	// the connection counts as lost.
	prepareWriteTimeout = 2 * time.Minute
)

// followPrepare returns the context in which to prepare the workspace of a request. If the client has
// asked for it, the client gets the output of the script (see wire.HeaderPrepare).
func followPrepare(w http.ResponseWriter, r *http.Request) context.Context {
	if r.Header.Get(wire.HeaderPrepare) == "" {
		return r.Context()
	}
	out := interimWriter{w}
	out.send(nil)
	return workspace.WithOutput(r.Context(), out)
}

// interimWriter sends bytes in interim responses. After a failed write, net/http cancels the request.
type interimWriter struct{ w http.ResponseWriter }

func (i interimWriter) Write(p []byte) (int, error) {
	for piece := range slices.Chunk(p, maxPreparePiece) {
		i.send(piece)
	}
	return len(p), nil
}

func (i interimWriter) send(piece []byte) {
	conn := http.NewResponseController(i.w)
	conn.SetWriteDeadline(time.Now().Add(prepareWriteTimeout))
	defer conn.SetWriteDeadline(time.Time{})
	i.w.Header().Set(wire.HeaderPrepare, base64.StdEncoding.EncodeToString(piece))
	i.w.WriteHeader(http.StatusProcessing)
	i.w.Header().Del(wire.HeaderPrepare)
}
