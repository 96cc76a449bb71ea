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
	route       *Route
	promptRelay *proxyPromptRelay
	socketDir   string // the directory for the ssh-agent sockets
	hopByID     map[string]*hop
	jumpHosts   []*hop

	verifyMu sync.Mutex // held while a key is checked, so that a person is asked about one key at a time

	mu            sync.Mutex
	dialDone      bool  // dialing has finished, so further requests from the plugin are refused
	firstLocalErr error // the first error detected by fleet itself rather than by the plugin
	lostHop       *hop
	lostReason    string
	lossReported  chan struct{} // closed when the plugin has reported a lost connection
}

// hop is a jump host or the target. The transport plugin logs in only to jump hosts, but it can report a lost
// connection at any hop.
type hop struct {
	id   string
	peer *Peer // nil for the target, because Conn handles that login itself
	conf *sshconfig.Config
	// sharedLoginDigest is sdk.Hop.Login. refusalCacheKey identifies the jump host in a RefusalCache, and does not depend
	// on its pins.
	sharedLoginDigest, refusalCacheKey string

	mu          sync.Mutex
	acceptedKey ssh.PublicKey
	sshAgent    *hopagent.Server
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

// isLoginRefusal reports whether a transport's reason for a failure means that this jump host refused the login.
func (h *hop) isLoginRefusal(reason string) bool {
	return h.peer != nil && (strings.Contains(reason, "Permission denied (") || strings.Contains(reason, sshlogin.TooMany))
}

func (h *hop) acceptedHostKey() ssh.PublicKey {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.acceptedKey
}

func newTransportHost(r *Route) (*transportHost, error) {
	h := &transportHost{route: r, promptRelay: &proxyPromptRelay{route: r}, hopByID: map[string]*hop{}, lossReported: make(chan struct{})}
	hostKeyIDs := HostKeyIDs(r.Chain)
	for i, c := range r.Chain.Jumps {
		p, err := newPeer(c, hostKeyIDs[i], r.Pins, false, r.sshAgentQueues, r.Notef)
		if err != nil {
			return nil, err
		}

		p.IsJumpHost, p.fingerprintSearch = true, r.fingerprintSearch
		p.keyLoader.isJumpHost = true
		p.keyLoader.pkcs11Provider = r.Chain.PKCS11Providers[c.Alias]
		if len(r.Chain.TrustArgsByHop) > i {
			p.TrustCommandArgs = r.Chain.TrustArgsByHop[i]
		}

		one := &hop{id: fmt.Sprintf("jump-%d", i+1), peer: p, conf: c}
		h.jumpHosts = append(h.jumpHosts, one)
		h.hopByID[one.id] = one
	}

	h.hopByID[targetHopID] = &hop{id: targetHopID, conf: r.Chain.Target}
	return h, h.computeHopDigests()
}

// endDial stops the ssh-agents that were started for the dial, and refuses further questions from the plugin.
func (h *transportHost) endDial() {
	h.mu.Lock()
	h.dialDone = true
	h.mu.Unlock()

	for _, one := range h.jumpHosts {
		one.mu.Lock()
		agent := one.sshAgent
		one.mu.Unlock()
		if agent != nil {
			if err := agent.Close(); err != nil {
				h.route.Notef("cannot close the ssh-agent for %s: %v", one.conf, err)
			}
		}
		one.peer.Close()
	}
}

// jumpHostByID returns the jump host with the given ID, as assigned by sdkTargetOf.
func (h *transportHost) jumpHostByID(id string) (*hop, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	one := h.hopByID[id]
	switch {
	case h.dialDone:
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
	one, err := h.jumpHostByID(id)
	if err != nil {
		return nil, err
	}

	// A transport asks this before it connects, also after it has waited for another connection's login.
	if err := h.route.LoginRefusals.errorForHop(one); err != nil {
		return nil, h.recordLocalError(one, err)
	}

	algorithms, err := one.peer.HostKeyAlgorithms()
	if err != nil {
		return nil, h.recordLocalError(one, err)
	}

	return algorithms, nil
}

// recordLocalError records why fleet rejected a hop. The person sees this error instead of the one that the transport
// plugin returns.
func (h *transportHost) recordLocalError(one *hop, err error) error {
	if f := fault.Of(err); f != nil && !strings.Contains(f.Msg, "jump host ") {
		err = &fault.Error{Code: f.Code, ExitStatus: f.ExitStatus, Msg: fmt.Sprintf("jump host %s: %s", one.conf, f.Msg), Hint: f.Hint}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.firstLocalErr == nil {
		h.firstLocalErr = err
	}
	return err
}

func (h *transportHost) VerifyHostKey(ctx context.Context, id string, wire []byte, _ string) error {
	one, err := h.jumpHostByID(id)
	if err != nil {
		return err
	}

	key, err := ssh.ParsePublicKey(wire)
	if err != nil {
		return fmt.Errorf("%w: malformed host key", sdk.ErrInvalid)
	}

	h.verifyMu.Lock()
	defer h.verifyMu.Unlock()

	if before := one.acceptedHostKey(); before != nil {
		if string(before.Marshal()) != string(key.Marshal()) {
			return h.recordLocalError(one, errors.New("the host key changed during the dial"))
		}
		return nil
	}

	for _, nearer := range h.jumpHosts {
		if nearer == one {
			break
		}
		if nearer.acceptedHostKey() == nil {
			return fmt.Errorf("%w: the host key of %s must be checked first", sdk.ErrInvalid, nearer)
		}
	}

	by, err := h.checkOrPinHostKey(ctx, one, key)
	if h.route.OnJumpHostKey != nil {
		h.route.OnJumpHostKey(one.peer.SeenHostKey(), by, err)
	}
	if err != nil {
		err = h.recordLocalError(one, err)
		if h.route.fingerprintSearch == nil && fault.Of(err).Code == "host_key_changed" {
			h.route.LoginRefusals.rememberHop(one, err)
		}
		return err
	}

	one.mu.Lock()
	defer one.mu.Unlock()

	one.acceptedKey = key
	return nil
}

// checkOrPinHostKey accepts a pinned host key, and asks Route.DecideJumpHostKey about an unpinned one. It returns how the key was
// confirmed, or "" if the key was already pinned.
func (h *transportHost) checkOrPinHostKey(ctx context.Context, one *hop, key ssh.PublicKey) (by string, err error) {
	if err := one.peer.CheckHostKey(key); err != nil || one.peer.WasPinned {
		return "", err
	}
	if h.route.DecideJumpHostKey == nil {
		return "", unconfirmedKeyError(one.peer.SeenHostKey())
	}
	if by, err = h.route.DecideJumpHostKey(ctx, one.peer.SeenHostKey()); err != nil {
		return "", err
	}

	if h.route.SkipPinning {
		return by, nil
	}

	return by, one.peer.PinHostKey(ctx, by)
}

func (h *transportHost) AgentSocket(_ context.Context, id string) (string, error) {
	one, err := h.jumpHostByID(id)
	if err != nil {
		return "", err
	}

	path := filepath.Join(h.socketDir, "a"+strings.TrimPrefix(id, "jump-"))
	one.mu.Lock()
	defer one.mu.Unlock()

	if one.sshAgent == nil {
		keys := func() ([]ssh.Signer, error) {
			signers, err := one.peer.LoginKeys()
			if err != nil { // the plugin only learns that there are no keys, and would report a refused login
				return nil, h.recordLocalError(one, err)
			}
			return signers, nil
		}
		if one.sshAgent, err = hopagent.Listen(path, hopagent.Hop{User: one.conf.User, Keys: keys,
			AcceptedHostKey: one.acceptedHostKey, OnSessionBind: one.peer.keyLoader.setSessionBinding,
			OnRequestRefused: func(err error) { h.route.Notef("ssh-agent for %s: %v", one.conf, err) }}); err != nil {
			return "", err
		}
	}

	return path, nil
}

func (h *transportHost) Progress(_ context.Context, message string) { h.route.Notef("%s", message) }

func (h *transportHost) Output(_ context.Context, data []byte) {
	h.promptRelay.scanForDenial(string(data))
	if h.route.ProxyOutput != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		_, _ = h.route.ProxyOutput.Write(data) // ignore the error: only a message is lost
	}
}

// Lost records that the connection was lost at a hop. Only the first report is kept, because one failed hop
// causes the others to fail too.
func (h *transportHost) Lost(_ context.Context, id, reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	one := h.hopByID[id]
	if one == nil || h.lostHop != nil {
		return
	}
	h.lostHop, h.lostReason = one, reason
	close(h.lossReported)
	if one.isLoginRefusal(reason) {
		h.route.LoginRefusals.rememberHop(one, cmp.Or(h.firstLocalErr, one.peer.LoginRefusedError(reason)))
	}
}

func (h *transportHost) lostError() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lostHop == nil {
		return nil
	}
	return fault.New(fault.Unreachable, "connection_lost", "lost the connection to %s: %s: %s", h.route.Chain.Target, h.lostHop, h.lostReason)
}

var _ sdk.TransportHost = (*transportHost)(nil)
