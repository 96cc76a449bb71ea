package agentclient

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strconv"

	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/socket"
)

// TreeCopyAnswer is the agent's answer to a wire.TreeRequest.
type TreeCopyAnswer struct {
	Placement         string // where a receiving agent puts the copy: wire.TreeInside or wire.TreeNamed; empty if the agent sends
	Compresses        bool
	DestinationExists bool // a receiving agent's destination exists
	LookaheadDirs     int  // at most the request's
}

// OpenTreeCopy opens a connection for a copy. ctx limits only the time to connect. Canceling it later does not
// close the returned connection. It sets the request's SumAlgorithm and AllowRevisedFileInfo.
func (c *Client) OpenTreeCopy(ctx context.Context, req wire.TreeRequest) (net.Conn, TreeCopyAnswer, error) {
	req.SumAlgorithm = wire.TreeSumXXH64
	req.AllowRevisedFileInfo = true

	var a TreeCopyAnswer
	resp, err := c.upgrade(ctx, http.MethodPost, wire.PathTree, req, upgradeRequest{protocol: wire.UpgradeTree})
	if err != nil {
		return nil, a, err
	}

	conn, ok := resp.Body.(net.Conn)
	if !ok {
		resp.Body.Close()
		return nil, a, errors.New("the agent did not upgrade the connection")
	}

	if r, ok := conn.(*readAheadConn); ok {
		socket.GrowSendBuffer(r.Conn)
	}

	a.Placement = resp.Header.Get(wire.HeaderTreeAs)
	a.Compresses = req.Compress && resp.Header.Get(wire.HeaderTreeCompress) == "1"
	a.DestinationExists = resp.Header.Get(wire.HeaderTreeExists) == "1"
	if n, err := strconv.Atoi(resp.Header.Get(wire.HeaderTreeLookahead)); err == nil {
		a.LookaheadDirs = min(n, req.LookaheadDirs)
	}

	return conn, a, nil
}

// EndCopyAndCheckpoint ends the agent's attempt to receive a group, and returns its last checkpoint, which can be empty.
func (c *Client) EndCopyAndCheckpoint(ctx context.Context, id string) (filecopy.Checkpoint, error) {
	req := wire.TreeRequest{Op: wire.TreeCheckpoint, CopyID: id}
	resp, err := c.upgrade(ctx, http.MethodPost, wire.PathTree, req, upgradeRequest{protocol: wire.UpgradeTree})
	if err != nil {
		return filecopy.Checkpoint{}, err
	}
	resp.Body.Close()

	encoded := resp.Header.Get(wire.HeaderTreeCheckpoint)
	if encoded == "" {
		return filecopy.Checkpoint{}, nil
	}
	return filecopy.DecodeHexCheckpoint(encoded)
}

// ErrorFromDetail converts error details from the agent to an error with the matching exit code.
func ErrorFromDetail(d wire.ErrorDetail) error { return (&Error{Detail: d}).asFault() }
