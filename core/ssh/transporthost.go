package ssh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hopagent"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// transportHost handles a transport plugin's callbacks for one connection: requests such as host key checks
// while dialing, and status reports afterwards.
type transportHost struct {
	route *Route
	proxy *proxyLogin
	dir   string // the directory for the ssh-agent sockets
	hops  map[string]*hop
	list  []*hop

	judging sync.Mutex // held while a key is checked, so that a person is asked about one key at a time

	mu      sync.Mutex
	done    bool  // dialing has finished, so further requests from the plugin are refused
	failed  error // the first error detected by fleet itself rather than by the plugin
	lostHop *hop
	reason  string
	lost    chan struct{} // closed when the plugin has reported a lost connection
}

// hop is a jump host or the target. The transport plugin logs in only to jump hosts, but it can report a lost
// connection at any hop.
type hop struct {
	id   string
	peer *Peer // nil for the target, because Conn handles that login itself
	conf *sshconfig.Config
	// login is sdk.Hop.Login. account identifies the jump host in Refusals, and does not depend on its pins.
	login, account string

	mu       sync.Mutex
	accepted ssh.PublicKey
	agent    *hopagent.Server
}

func (h *hop) String() string {
	if h.peer != nil {
		return "jump host " + h.conf.String()
	}
	if h.conf.ProxyCommand != "" {
		return fmt.Sprintf("proxy command %q", h.conf.ProxyCommand)
	}
	return h.conf.String()
}

// refusedLogin reports whether a transport's reason for a failure means that this jump host refused the login.
func (h *hop) refusedLogin(reason string) bool {
	return h.peer != nil && (strings.Contains(reason, "Permission denied (") || strings.Contains(reason, sshlogin.TooMany))
}

func (h *hop) key() ssh.PublicKey {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.accepted
}

func newTransportHost(r *Route) (*transportHost, error) {
	h := &transportHost{route: r, proxy: &proxyLogin{route: r}, hops: map[string]*hop{}, lost: make(chan struct{})}
	hostKeyIDs := HostKeyIDs(r.Chain)
	for i, c := range r.Chain.Jumps {
		p, err := newPeer(c, hostKeyIDs[i], r.Pins, false, r.agents, r.Notef)
		if err != nil {
			return nil, err
		}

		p.Jump, p.search = true, r.search
		p.auth.jump = true
		p.auth.provider = r.Chain.PKCS11Providers[c.Alias]
		if len(r.Chain.Args) > i {
			p.Args = r.Chain.Args[i]
		}

		one := &hop{id: fmt.Sprintf("jump-%d", i+1), peer: p, conf: c}
		h.list = append(h.list, one)
		h.hops[one.id] = one
	}

	h.hops[targetID] = &hop{id: targetID, conf: r.Chain.Target}
	return h, h.nameLogins()
}

// close stops the ssh-agents that were started for the dial, and refuses further questions from the plugin.
func (h *transportHost) close() {
	h.mu.Lock()
	h.done = true
	h.mu.Unlock()

	for _, one := range h.list {
		one.mu.Lock()
		agent := one.agent
		one.mu.Unlock()
		if agent != nil {
			if err := agent.Close(); err != nil {
				h.route.Notef("cannot close the ssh-agent for %s: %v", one.conf, err)
			}
		}
		one.peer.Close()
	}
}

// jump returns the jump host with the given ID, as assigned by targetOf.
func (h *transportHost) jump(id string) (*hop, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	one := h.hops[id]
	switch {
	case h.done:
		return nil, fmt.Errorf("%w: the dial has already finished", sdk.ErrDenied)
	case one == nil || one.peer == nil:
		return nil, fmt.Errorf("%w: unknown jump host %q", sdk.ErrInvalid, id)
	}
	return one, nil
}

// Resolve is not supported, because the target is already resolved.
func (h *transportHost) Resolve(context.Context, string) (sdk.Resolved, error) {
	return sdk.Resolved{}, fmt.Errorf("%w: the target is already resolved", sdk.ErrUnsupported)
}

func (h *transportHost) HostKeyAlgorithms(_ context.Context, id string) ([]string, error) {
	one, err := h.jump(id)
	if err != nil {
		return nil, err
	}

	// A transport asks this before it connects, also after it has waited for another connection's login.
	if err := h.route.Refusals.at(one); err != nil {
		return nil, h.refuse(one, err)
	}

	algorithms, err := one.peer.HostKeyAlgorithms()
	if err != nil {
		return nil, h.refuse(one, err)
	}

	return algorithms, nil
}

// refuse records why fleet rejected a hop. The person sees this error instead of the one that the transport
// plugin returns.
func (h *transportHost) refuse(one *hop, err error) error {
	if f := fault.Of(err); f != nil && !strings.Contains(f.Msg, "jump host ") {
		err = &fault.Error{Code: f.Code, Exit: f.Exit, Msg: fmt.Sprintf("jump host %s: %s", one.conf, f.Msg), Hint: f.Hint}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed == nil {
		h.failed = err
	}
	return err
}

func (h *transportHost) VerifyHostKey(ctx context.Context, id string, wire []byte, _ string) error {
	one, err := h.jump(id)
	if err != nil {
		return err
	}

	key, err := ssh.ParsePublicKey(wire)
	if err != nil {
		return fmt.Errorf("%w: malformed host key", sdk.ErrInvalid)
	}

	h.judging.Lock()
	defer h.judging.Unlock()

	if before := one.key(); before != nil {
		if string(before.Marshal()) != string(key.Marshal()) {
			return h.refuse(one, errors.New("the host key changed during the dial"))
		}
		return nil
	}

	for _, nearer := range h.list {
		if nearer == one {
			break
		}
		if nearer.key() == nil {
			return fmt.Errorf("%w: the host key of %s must be checked first", sdk.ErrInvalid, nearer)
		}
	}

	by, err := h.judge(ctx, one, key)
	if h.route.JumpKey != nil {
		h.route.JumpKey(one.peer.SeenKey(), by, err)
	}
	if err != nil {
		err = h.refuse(one, err)
		if h.route.search == nil && fault.Of(err).Code == "host_key_changed" {
			h.route.Refusals.add(one, err)
		}
		return err
	}

	one.mu.Lock()
	defer one.mu.Unlock()

	one.accepted = key
	return nil
}

// judge accepts a pinned host key, and asks Route.Decide about an unpinned one. It returns how the key was
// confirmed, or "" if the key was already pinned.
func (h *transportHost) judge(ctx context.Context, one *hop, key ssh.PublicKey) (by string, err error) {
	if err := one.peer.CheckKey(key); err != nil || one.peer.Pinned {
		return "", err
	}
	if h.route.Decide == nil {
		return "", unconfirmedKey(one.peer.SeenKey())
	}
	if by, err = h.route.Decide(ctx, one.peer.SeenKey()); err != nil {
		return "", err
	}

	if h.route.Unpinned {
		return by, nil
	}

	return by, one.peer.Confirm(ctx, by)
}

func (h *transportHost) AgentSocket(_ context.Context, id string) (string, error) {
	one, err := h.jump(id)
	if err != nil {
		return "", err
	}

	path := filepath.Join(h.dir, "a"+strings.TrimPrefix(id, "jump-"))
	one.mu.Lock()
	defer one.mu.Unlock()

	if one.agent == nil {
		keys := func() ([]ssh.Signer, error) {
			signers, err := one.peer.Keys()
			if err != nil { // the plugin only learns that there are no keys, and would report a refused login
				return nil, h.refuse(one, err)
			}
			return signers, nil
		}
		if one.agent, err = hopagent.Listen(path, hopagent.Hop{User: one.conf.User, Keys: keys, Accepted: one.key, Bind: one.peer.auth.bindTo,
			Refused: func(err error) { h.route.Notef("ssh-agent for %s: %v", one.conf, err) }}); err != nil {
			return "", err
		}
	}

	return path, nil
}

func (h *transportHost) Progress(_ context.Context, message string) { h.route.Notef("%s", message) }

func (h *transportHost) Output(_ context.Context, data []byte) {
	h.proxy.noteOutput(string(data))
	if h.route.Output != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		_, _ = h.route.Output.Write(data) // ignore the error: only a message is lost
	}
}

// Lost records that the connection was lost at a hop. Only the first report is kept, because one failed hop
// causes the others to fail too.
func (h *transportHost) Lost(_ context.Context, id, reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	one := h.hops[id]
	if one == nil || h.lostHop != nil {
		return
	}
	h.lostHop, h.reason = one, reason
	close(h.lost)
	if one.refusedLogin(reason) {
		h.route.Refusals.add(one, cmp.Or(h.failed, one.peer.Refused(reason)))
	}
}

func (h *transportHost) lostAt() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lostHop == nil {
		return nil
	}
	return fault.New(fault.Unreachable, "connection_lost", "lost the connection to %s: %s: %s", h.route.Chain.Target, h.lostHop, h.reason)
}

var _ sdk.TransportHost = (*transportHost)(nil)
