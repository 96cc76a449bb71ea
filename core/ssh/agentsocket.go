package ssh

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// AgentSocket opens streams to agentd's sockets over one SSH connection. Its methods can be called
// from several goroutines.
type AgentSocket struct {
	// Person is the name that the client claims for the agent's activity record. Set it before the first use.
	Person string

	conn    *Conn
	dirs    agentpath.Dirs
	machine string
	notef   func(string, ...any)

	mu        sync.Mutex
	useBridge bool // always use the bridge program, for example because the server forbids socket forwarding
}

// NewAgentSocket returns an AgentSocket for the installation that d describes. "machine" is the name to use
// in error hints, and can be empty.
func NewAgentSocket(c *Conn, d agentpath.Dirs, machine string, notef func(string, ...any)) *AgentSocket {
	// Always use the bridge program for sockets in /tmp, where another account could create the directory
	// while agentd is down. Unlike the SSH server, the bridge verifies who is listening on the socket.
	return &AgentSocket{conn: c, dirs: d, machine: machine, notef: notef, useBridge: strings.HasPrefix(d.Runtime, agentpath.SharedRuntimePrefix)}
}

// agentDialTimeout is the time limit for opening one stream.
const agentDialTimeout = 20 * time.Second

// Dial opens a stream to the agent's API socket.
func (a *AgentSocket) Dial(ctx context.Context) (net.Conn, error) {
	return a.dial(ctx, agentpath.AgentSocket)
}

// DialChannel is like Dial, but tries only a direct SSH channel. If the server refuses the channel,
// DialChannel neither diagnoses the cause nor falls back to the bridge program.
func (a *AgentSocket) DialChannel(ctx context.Context) (net.Conn, error) {
	if a.conn.UsesSudo() {
		return a.conn.DialUnix(ctx, agentpath.AgentSocket)
	}
	return a.conn.DialUnix(ctx, path.Join(a.dirs.Runtime, agentpath.AgentSocket))
}

func (a *AgentSocket) dial(ctx context.Context, socket string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, agentDialTimeout)
	defer cancel()

	if a.conn.IsRelay() {
		return a.dialAtRelay(ctx, socket)
	}
	if a.conn.UsesSudo() {
		return a.dialThroughSudo(ctx, socket)
	}

	a.mu.Lock()
	bridge := a.useBridge
	a.mu.Unlock()

	if !bridge {
		at := path.Join(a.dirs.Runtime, socket)
		conn, err := a.conn.DialUnix(ctx, at)
		var refused *ssh.OpenChannelError
		if err == nil || !errors.As(err, &refused) {
			return conn, err
		}

		// The refusal does not say whether the socket is missing or the server forbids such
		// channels. So check on the machine whether the socket exists.
		if err := a.checkSocket(ctx, socket); err != nil {
			return nil, err
		}

		// Try again, because agentd may have created the socket in the meantime.
		if conn, err = a.conn.DialUnix(ctx, at); err == nil {
			return conn, nil
		}

		why, err := a.conn.WhyRefused(ctx, at, err)
		switch {
		case err != nil:
			return nil, err
		case why == RefusedMissing:
			return nil, a.agentDownError()
		case why == RefusedExhausted:
			// Use a bridge for this stream only, because the server may have a free channel again by the time
			// the next stream is opened.
			a.notef("the SSH server refused to open another channel on this connection (%s), so fleet uses a bridge program on the machine", refused.Message)
		default:
			a.notef("the SSH server refuses channels to UNIX sockets (%s: %s), so fleet uses a bridge program on the machine", why, refused.Message)
			a.mu.Lock()
			a.useBridge = true
			a.mu.Unlock()
		}
	}

	return a.dialBridge(ctx, socket)
}

// socketScript exits with status 0 if the agent's socket, $2, exists (see socketError for other statuses). It rejects
// a socket directory that is in /tmp and belongs to another account, because older bridge programs do not check the
// owner. It checks for the latch, and so can report the agent as stopped, only in two cases: the socket is missing,
// or the server has refused a channel to it ($4 is "refused").
const socketScript = `(
d=${2%/*}
case $d in "$3"*) [ -e "$d" ] && { [ -L "$d" ] || [ ! -O "$d" ]; } && exit 6 ;; esac
[ -S "$2" ] && [ "$4" != refused ] && exit 0
[ -d "$1" ] || exit 3
[ -e "$1/latch" ] && exit 4
[ -S "$2" ] || exit 5
)
`

// dialBridge opens a stream through a bridge program on the machine. If the socket is missing, the
// bridge program cannot say why. socketScript therefore runs first, and its exit status is printed
// as one digit before the stream begins. The check and the bridge run in one script, because a separate check
// would cost a round trip for each stream.
func (a *AgentSocket) dialBridge(ctx context.Context, socket string) (net.Conn, error) {
	s := hostshell.Script{Args: []string{a.dirs.Data, path.Join(a.dirs.Runtime, socket), agentpath.SharedRuntimePrefix}, Body: socketScript + `s=$?
printf %s "$s"
[ "$s" = 0 ] && exec "$1/current/agentd" bridge --data "$1"`}
	if socket == agentpath.MintSocket {
		s.Body += " --mint"
	}

	conn, err := a.conn.OpenStream(ctx, s)
	if err != nil {
		return nil, err
	}

	stop := context.AfterFunc(ctx, func() { conn.Close() })
	var status [1]byte
	_, err = io.ReadFull(conn, status[:])
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		err = fault.New(fault.Unreachable, "agent_down", "cannot start the bridge program at %s: %w", a.conn.Config, err)
	} else {
		err = a.socketError(int(status[0] - '0'))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}

	return conn, nil
}

// UsesBridge reports whether each stream needs a bridge program on the machine.
func (a *AgentSocket) UsesBridge() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.useBridge
}

// checkSocket is called after the server has refused a channel to the socket. It returns nil if the
// socket exists, and otherwise an error that says what is wrong.
func (a *AgentSocket) checkSocket(ctx context.Context, socket string) error {
	r, err := a.conn.Run(ctx, hostshell.Script{
		Args: []string{a.dirs.Data, path.Join(a.dirs.Runtime, socket), agentpath.SharedRuntimePrefix, "refused"},
		Body: socketScript,
	})
	if err != nil {
		return err
	}
	return a.socketError(r.ExitCode)
}

// socketError returns the error for an exit status of socketScript.
func (a *AgentSocket) socketError(status int) error {
	switch status {
	case 0:
		return nil
	case 3:
		if a.conn.UsesSudo() {
			return a.conn.noGatewayError("")
		}
		return fault.New(fault.NotFound, "not_installed", "no agent is installed for %s", a.conn.Config).
			WithHint("%s", hostshell.CommandLine(append([]string{"fleet", "install"}, a.conn.params.TrustArgs...)))
	case 4:
		return AgentStoppedError(a.conn, a.machine)
	case 6:
		return fault.New(fault.Refused, "foreign_socket", "another account created the agent's socket directory at %s: %s", a.conn.Config, a.dirs.Runtime).
			WithHint("remove the directory as root, and start the agent")
	default:
		return a.agentDownError()
	}
}

// AgentStoppedError returns the error for an agent that a person stopped. "machine" is the name to use in the
// hint, and can be empty.
func AgentStoppedError(c *Conn, machine string) error {
	return fault.New(fault.Refused, "stopped", "the agent at %s was stopped by a user", c.Config).WithHint("%s", startHint(machine))
}

func startHint(machine string) string {
	if machine == "" {
		return "find the machine's name with fleet ls, then start the agent with fleet start"
	}
	return "fleet start " + machine
}

func (a *AgentSocket) agentDownError() error {
	return fault.New(fault.Unreachable, "agent_down", "the agent at %s is not running", a.conn.Config).WithHint("%s", startHint(a.machine))
}

// MintToken returns a new API token. If a workspace is given, the token is limited to that workspace.
func (a *AgentSocket) MintToken(ctx context.Context, workspace string) (secret.Text, error) {
	var minted wire.TokenMinted
	err := a.sendMintRequests(ctx, mintRequest{http.MethodPost, wire.PathTokens, wire.TokenMint{Workspace: workspace}, &minted})
	return secret.FromString(minted.Token), err
}

// MintAndIdentify returns a new API token, and the identity of the agent. It sends both requests at
// once, so that they take one round trip.
func (a *AgentSocket) MintAndIdentify(ctx context.Context) (secret.Text, *wire.Identity, error) {
	var id wire.Identity
	request := wire.TokenMint{By: wire.Actor{Name: a.Person, Source: wire.SourceClaimed}}
	var minted wire.TokenMinted
	err := a.sendMintRequests(ctx, mintRequest{http.MethodGet, wire.PathIdentity, nil, &id}, mintRequest{http.MethodPost, wire.PathTokens, request, &minted})
	return secret.FromString(minted.Token), &id, err
}

// mintRequest is one request to mint.sock, the agentd socket that issues API tokens.
type mintRequest struct {
	method, path string
	in, out      any
}

// maxMintResponse is the maximum length of an answer on mint.sock, in bytes.
const maxMintResponse = 64 << 10

// sendMintRequests pipelines requests to agentd's token socket: it sends them all before it reads the responses.
func (a *AgentSocket) sendMintRequests(ctx context.Context, calls ...mintRequest) error {
	ctx, cancel := context.WithTimeout(ctx, agentDialTimeout)
	defer cancel()

	conn, err := a.dial(ctx, agentpath.MintSocket)
	if err != nil {
		return err
	}
	defer conn.Close()

	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	var text bytes.Buffer
	requests := make([]*http.Request, len(calls))
	for i, c := range calls {
		var body io.Reader
		if c.in != nil {
			b, err := json.Marshal(c.in)
			if err != nil {
				return err
			}
			body = bytes.NewReader(b)
		}

		if requests[i], err = http.NewRequest(c.method, "http://agent"+c.path, body); err != nil {
			return err
		}
		if err := requests[i].Write(&text); err != nil {
			return err
		}
	}

	lost := func(err error) error {
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		if a.conn.IsRelay() {
			return fault.New(fault.Unreachable, "agent_down", "cannot get a token from the agent of %s: %w", a.conn.relayMachine, err)
		}
		return fault.New(fault.Unreachable, "agent_down", "cannot get a token from the agent at %s: %w", a.conn.Config, err).
			WithHint("SSH works, but the agent is not responding; to restart it, run fleet restart %s", cmp.Or(a.machine, "MACHINE"))
	}

	if _, err := conn.Write(text.Bytes()); err != nil {
		return lost(err)
	}

	r := bufio.NewReader(conn)
	for i, c := range calls {
		resp, err := http.ReadResponse(r, requests[i])
		if err != nil {
			return lost(err)
		}

		b, err := io.ReadAll(io.LimitReader(resp.Body, maxMintResponse))
		resp.Body.Close()
		if err != nil {
			return lost(err)
		}

		minted, mints := c.out.(*wire.TokenMinted)
		if resp.StatusCode/100 != 2 || json.Unmarshal(b, c.out) != nil || (mints && minted.Token == "") {
			return fault.New(fault.Refused, "no_token", "the agent at %s refused to create a token: %s", a.conn.Config, resp.Status)
		}
	}

	return nil
}
