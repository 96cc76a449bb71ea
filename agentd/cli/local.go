package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/core/client/mint"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/socket"
)

// agentClient is a client for a socket of the running agent.
type agentClient struct {
	socket string
	token  secret.Text // only for agent.sock
	http   *http.Client
}

// newMintClient returns a client for mint.sock, which needs no token.
func newMintClient(run string) *agentClient {
	return newAgentClient(filepath.Join(run, agentpath.MintSocket))
}

// postToAgent sends a POST request to agent.sock. Use it for routes that mint.sock does not serve.
func postToAgent(ctx context.Context, run, path string) error {
	l, err := newAuthorizedClient(ctx, run)
	if err != nil {
		return err
	}
	return l.call(ctx, "POST", path, nil, nil)
}

// newAuthorizedClient returns a client for agent.sock that works for a minute.
func newAuthorizedClient(ctx context.Context, run string) (*agentClient, error) {
	minted, err := requestToken(ctx, run, wire.MintTokenRequest{LifetimeS: 60})
	if err != nil {
		return nil, err
	}
	l := newAgentClient(filepath.Join(run, agentpath.AgentSocket))
	l.token = secret.FromString(minted.Token)
	return l, nil
}

// callTimeout limits one request to the running agent.
const callTimeout = 2 * time.Minute

// requestToken asks the running agent for a token for agent.sock.
func requestToken(ctx context.Context, run string, want wire.MintTokenRequest) (wire.MintTokenAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	path := filepath.Join(run, agentpath.MintSocket)
	minted, err := mint.RequestToken(ctx, func(ctx context.Context) (net.Conn, error) { return dialAgent(ctx, path) }, want)
	if isNotListening(err) {
		return minted, notRunningError(path)
	}
	return minted, err
}

func newAgentClient(path string) *agentClient {
	return &agentClient{socket: path, http: &http.Client{Timeout: callTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialAgent(ctx, path)
		},
		DisableCompression: true,
	}}}
}

// dialAgent connects to a socket of the running agent.
func dialAgent(ctx context.Context, path string) (*net.UnixConn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return socket.DialPrivate(ctx, path)
}

// errNotRunning means that no agent answers.
var errNotRunning = errors.New("agentd is not running")

func isNotListening(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
}

func notRunningError(socket string) error {
	return fault.New(fault.Unreachable, "not_running", "%w", errNotRunning).WithHint("start it with agentd start; its socket is %s", socket)
}

// call sends one request and decodes the answer into out, unless out is nil.
func (c *agentClient) call(ctx context.Context, method, path string, in, out any) error {
	var body io.Reader = http.NoBody
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(b)
	}

	req, err := http.NewRequestWithContext(ctx, method, "http://agent"+path, body)
	if err != nil {
		return err
	}
	if !c.token.Empty() {
		req.Header.Set("Authorization", "Bearer "+c.token.Reveal())
	}

	resp, err := c.http.Do(req)
	if err != nil {
		if isNotListening(err) {
			return notRunningError(c.socket)
		}
		return fault.New(fault.Unreachable, "agent_unreachable", "cannot reach agentd: %w", err)
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20))
	if err != nil {
		return fmt.Errorf("cannot read agentd's response: %w", err)
	}

	if resp.StatusCode >= 300 {
		var e wire.Error
		if json.Unmarshal(b, &e) != nil || e.Error.Code == "" {
			return fmt.Errorf("agentd responded with status %d", resp.StatusCode)
		}
		return fault.New(fault.Failure, e.Error.Code, "%s", e.Error.Message)
	}

	if out == nil {
		return nil
	}

	return json.Unmarshal(b, out)
}
