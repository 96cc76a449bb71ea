package ssh

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/hostshell"
)

// Peer makes the decisions about one SSH server: which host key algorithms to offer, whether to accept the
// host key, and which keys to log in with. The target and each jump host have their own Peer. Call CheckHostKey
// before PinHostKey, which pins the key that was checked last. HostKeyAlgorithms, LoginKeys and Close are safe for
// concurrent use, because a transport plugin can trigger them at any time. The other methods are not.
type Peer struct {
	Config             *sshconfig.Config
	HostKeyID          hostkey.ServerID
	TrustCommandArgs   []string // the arguments that select this server in a `fleet trust` command
	IsJumpHost         bool     // the server is a jump host
	HostKey            ssh.PublicKey
	WasPinned          bool
	KnownHostsEvidence []hostkey.Evidence

	fingerprintSearch *fingerprintSearch // nil if the person gave no fingerprint
	pinStore          *hostkey.Store
	pins              []hostkey.Pin
	knownHostsLines   []hostkey.KnownHostsLine
	keyLoader         *loginKeyLoader
}

// newPeer loads a server's known_hosts lines and, unless ignorePins is set, its pins.
func newPeer(c *sshconfig.Config, hostKeyID hostkey.ServerID, store *hostkey.Store, ignorePins bool,
	agents *SSHAgentQueues, notef func(string, ...any)) (*Peer, error) {
	p := &Peer{Config: c, HostKeyID: hostKeyID, pinStore: store, keyLoader: &loginKeyLoader{config: c, notef: notef}}
	p.keyLoader.agentWaiter.queue = agents.forSocket(c.IdentityAgent)
	if err := checkPubkeyAuthAllowed(c); err != nil {
		return nil, err
	}

	var err error
	if !ignorePins {
		if p.pins, err = store.OwnAndTeamPins(hostKeyID); err != nil {
			return nil, err
		}
	}

	if p.knownHostsLines, err = hostkey.ReadKnownHosts(c.KnownHostsFiles(), hostKeyID.Name); err != nil {
		return nil, err
	}

	return p, nil
}

// HostKeyAlgorithms returns the host key algorithms to offer. If the server has pinned keys, it returns their
// algorithms (R2), or the certificate variants if the configuration allows only certificates. If the server has no
// pinned keys, known_hosts determines the order. The result never includes an algorithm that the configuration
// excludes. HostKeyAlgorithms is safe to call concurrently with CheckHostKey.
func (p *Peer) HostKeyAlgorithms() ([]string, error) {
	var configured []string
	if p.Config.HostKeyAlgorithms != nil {
		good, weak := ssh.SupportedAlgorithms(), ssh.InsecureAlgorithms()
		var err error
		if configured, err = filterSupported(p.Config, "HostKeyAlgorithms", p.Config.HostKeyAlgorithms,
			slices.Concat(good.HostKeys, weak.HostKeys)); err != nil {
			return nil, err
		}
	}

	if tried := p.fingerprintSearch.triedAlgorithms(p.HostKeyID, len(p.pins) > 0); len(tried) > 0 {
		rest := slices.DeleteFunc(hostkey.AlgorithmsForUnpinnedHost(configured, p.knownHostsLines), func(a string) bool { return slices.Contains(tried, a) })
		if len(rest) == 0 {
			return nil, errors.New("no other type of host key is allowed")
		}
		return rest, nil
	}

	if len(p.pins) == 0 {
		return hostkey.AlgorithmsForUnpinnedHost(configured, p.knownHostsLines), nil
	}

	pinned := hostkey.AlgorithmsOfPins(p.pins)
	if configured == nil {
		return pinned, nil
	}

	for _, usable := range [][]string{pinned, hostkey.CertificateAlgorithms(pinned)} {
		var out []string
		for _, a := range configured {
			if slices.Contains(usable, a) {
				out = append(out, a)
			}
		}
		if out != nil {
			return out, nil
		}
	}

	return nil, fault.New(fault.HostKey, "host_key_type", "cannot connect to %s: its pinned host key has the type %s, but HostKeyAlgorithms allows only %s",
		p.Config, p.describePinnedKeyTypes(), strings.Join(p.Config.HostKeyAlgorithms, ",")).
		WithHint("add %s to HostKeyAlgorithms, or pin a key of an allowed type:\n%s",
			pinned[0], trustCommand(hostkey.SeenKey{DisplayAddress: p.Config.String(), TrustCommandArgs: p.TrustCommandArgs}))
}

func (p *Peer) describePinnedKeyTypes() string {
	var types []string
	for _, pin := range p.pins {
		types = append(types, pin.Type)
	}
	return strings.Join(types, " or ")
}

// noCommonHostKeyTypeError builds the error to return when the server supports none of the offered host key types.
// "text" is the SSH library's error message.
func (p *Peer) noCommonHostKeyTypeError(text string) error {
	if len(p.pins) == 0 {
		return fault.New(fault.HostKey, "host_key_type", "%s has no host key of a type that HostKeyAlgorithms allows: %s", p.HostKeyID, text).
			WithHint("add one of the server's host key types to HostKeyAlgorithms")
	}
	return fault.New(fault.HostKey, "host_key_type", "%s no longer has a host key of the pinned type %s: %s", p.HostKeyID, p.describePinnedKeyTypes(), text).
		WithHint("%s", p.repinHint())
}

// CheckHostKey checks the host key that the server presented. It returns an error if the key is revoked or too short, or
// if it contradicts a pin or a --fingerprint value. It is not an error if no key is pinned. The caller then decides
// whether to accept the key.
func (p *Peer) CheckHostKey(key ssh.PublicKey) error {
	p.HostKey = key
	if err := checkHostKeySize(p.Config, key); err != nil {
		return err
	}

	if err := checkRevoked(p.Config, key); err != nil {
		return err
	}

	evidence, err := hostkey.FindEvidence(p.knownHostsLines, p.HostKeyID.Name, key, time.Now())
	if err != nil {
		return err
	}
	if !isCASignatureAllowed(p.Config, key) {
		evidence = slices.DeleteFunc(evidence, func(e hostkey.Evidence) bool { return e.Kind == hostkey.EvidenceAuthority })
	}

	// A pin or a fingerprint makes fleet ask for another type, although the server may still have the listed key (R2).
	askedForOtherType := len(p.pins) > 0 || len(p.fingerprintSearch.triedAlgorithms(p.HostKeyID, false)) > 0
	if len(evidence) == 0 && !askedForOtherType {
		evidence = hostkey.ListedKeysAsEvidence(p.knownHostsLines)
	}

	p.KnownHostsEvidence = evidence
	if err := p.fingerprintSearch.checkAndRecordKey(p.SeenHostKey(), len(p.pins) > 0); err != nil {
		return err
	}

	p.WasPinned, err = hostkey.CheckPinned(p.HostKeyID, p.pins, key)
	if f := fault.Of(err); f != nil {
		return f.WithHint("%s", p.repinHint())
	}

	return nil
}

// repinHint returns the hint for a host whose key has changed. If the old key was confirmed by a certificate,
// the hint suggests confirming the new key the same way.
func (p *Peer) repinHint() string {
	k := p.SeenHostKey()
	if slices.ContainsFunc(p.pins, func(pin hostkey.Pin) bool { return pin.ConfirmedBy == hostkey.ByCertAuthority }) {
		k.Key = nil
		return "if the host has a certificate for its new key, run:\n" + trustCommand(k) + " --trust " + hostkey.ByCertAuthority
	}
	return "if the host really has a new key, check its fingerprint on the host, and then run:\n" + trustCommand(k)
}

// trustCommand returns the command that pins the key. If the server has not presented a key
// yet, the command shows the key and asks the person.
func trustCommand(k hostkey.SeenKey) string {
	words := append([]string{"fleet", "trust"}, k.TrustCommandArgs...)
	if k.TrustCommandArgs == nil {
		words = append(words, k.DisplayAddress)
	}
	if k.Key != nil {
		words = append(words, "--fingerprint", ssh.FingerprintSHA256(hostkey.UnwrapCertificate(k.Key)))
	}
	return hostshell.CommandLine(words)
}

// LoginKeys returns the keys to log in with, in the order in which they are offered.
func (p *Peer) LoginKeys() ([]ssh.Signer, error) { return p.keyLoader.signersInOfferOrder() }

// Close closes the connection to the ssh-agent.
func (p *Peer) Close() { p.keyLoader.close() }

// SeenHostKey returns the key that CheckHostKey was called with.
func (p *Peer) SeenHostKey() hostkey.SeenKey {
	return hostkey.SeenKey{HostKeyID: p.HostKeyID, Key: p.HostKey, KnownHostsEvidence: p.KnownHostsEvidence, KnownHostsFiles: p.Config.KnownHostsFiles(),
		DisplayAddress: p.Config.String(), HopNames: fingerprintHopNames(p.Config), IsJumpHost: p.IsJumpHost,
		TrustCommandArgs: p.TrustCommandArgs, PinnedOnOtherRoute: p.isPinnedOnOtherRoute()}
}

func (p *Peer) isPinnedOnOtherRoute() bool {
	if p.pinStore == nil || p.HostKey == nil {
		return false
	}
	pins, err := p.pinStore.OwnAndTeamPins(p.HostKeyID)
	return err == nil && len(pins) == 0 && p.pinStore.PinnedOnOtherRoute(p.HostKeyID, p.HostKey)
}

// PinHostKey pins the key. The pin also records how the person confirmed the key (see hostkey.Pin.ConfirmedBy).
func (p *Peer) PinHostKey(ctx context.Context, by string) error {
	return p.pinStore.Set(ctx, p.HostKeyID, hostkey.UnwrapCertificate(p.HostKey), by)
}

// fingerprintHopNames returns the names that can identify a host in HOP=SHA256:…. These are its alias, host key name and
// address, optionally with brackets, port and user as in a ProxyJump.
func fingerprintHopNames(c *sshconfig.Config) []string {
	names := []string{c.Alias, c.KnownHostsName(), c.HostName}
	port := strconv.Itoa(c.Port)
	for _, host := range []string{c.Alias, c.HostName} {
		names = append(names, "["+host+"]", "["+host+"]:"+port)
		if !strings.Contains(host, ":") {
			names = append(names, host+":"+port)
		}
	}

	for _, n := range names {
		names = append(names, c.User+"@"+n)
	}

	return names
}

// proxyCommandChainEntry stands for any ProxyCommand in the jump chain of a pin. The command's text is not recorded, so the pin
// still applies after the command is edited, and fleet still detects a changed host key.
const proxyCommandChainEntry = "ProxyCommand"

// transportChainPrefix precedes the name of a vendor's transport in the jump chain of a pin. An address behind a transport can
// be another machine than the same address in this network. As for a ProxyCommand, the options are not recorded.
const transportChainPrefix = "transport:"

// HostKeyIDs returns the ID under which each host in a chain is pinned. The hosts are in the order in which fleet
// connects to them, so the target comes last.
func HostKeyIDs(c *sshconfig.Chain) []hostkey.ServerID {
	var hostKeyIDs []hostkey.ServerID
	var before []string
	if t := c.Target.Transport; t != nil && !t.IsBuiltIn() {
		before = append(before, transportChainPrefix+t.Name)
	}
	if c.FirstHop().ProxyCommand != "" {
		before = append(before, proxyCommandChainEntry)
	}

	for _, hop := range c.Hops() {
		hostKeyIDs = append(hostKeyIDs, hostkey.ServerID{Name: hop.KnownHostsName(), JumpChain: strings.Join(before, ",")})
		before = append(before, hop.KnownHostsName())
	}

	return hostKeyIDs
}
