package agentclient

import (
	"context"
	"net/http"

	"fleet.example/fleet/core/protocol/wire"
)

// TerminateAndAbandon sends SIGTERM to a session whose reader has closed the pipe. If the session is unnamed, the machine deletes
// its output once it has ended, even if it refuses the signal because that has happened already. Older agents keep the output.
func (c *Client) TerminateAndAbandon(ctx context.Context, id string) error {
	return c.doJSON(ctx, http.MethodPost, sessionPath(id)+"/signal?abandon=1", wire.SignalRequest{Signal: "TERM"}, new(wire.Session))
}
