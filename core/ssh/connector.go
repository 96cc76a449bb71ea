package ssh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk"
)

// Connector opens SSH connections, and asks the person to confirm unknown host keys.
type Connector struct {
	Resolver sshconfig.Resolver
	Pins     *hostkey.Store
	// StartTransport starts the named transport plugin. "th" serves the plugin's callbacks.
	StartTransport func(ctx context.Context, name string, th sdk.TransportHost) (Transport, error)
	// Refusals keeps a command from repeating a login that a jump host has refused.
	Refusals CommandRefusals
	// AgentQueues lets parallel logins wait for each other at an ssh-agent. It can be nil.
	AgentQueues *AgentQueues
	// Prompts relays the questions of a proxy command.
	Prompts ProxyPrompts
	// AskHostKey asks the person whether a host key is correct. It is nil in non-interactive runs.
	AskHostKey func(ctx context.Context, seen hostkey.SeenKey) (bool, error)
	// OnJumpKey, if set, is called with the host key of every jump host. "by" says how the key was confirmed,
	// and is empty if it was already pinned. err is set if the key was refused.
	OnJumpKey func(seen hostkey.SeenKey, by string, err error)
	// Notef receives the messages that a person sees under -v.
	Notef func(format string, args ...any)
	// Output receives the standard error of programs that carry the connection, such as a
	// ProxyCommand, and the banners of logins that stall or fail. It must escape them.
	Output io.Writer
	// Banners selects among those banners.
	Banners sshconfig.BannerPolicy
}

// Confirmation holds the options for confirming new host keys. It applies to the target and to all jump
// hosts.
type Confirmation struct {
	Fingerprints []hostkey.Fingerprint
	Trust        string // "" | known_hosts | cert-authority
	// If SkipPinning is true, a confirmed key is accepted only for this connection, and no pin is
	// stored.
	SkipPinning bool
	// If ReplacePin is true, the target's pin is ignored, because the person is about to replace it.
	// The keys of jump hosts are still compared with their pins.
	ReplacePin bool
	// RetryCommand returns the current command line with another --fingerprint. If it is nil, hints suggest `fleet trust`
	// instead.
	RetryCommand func(fingerprint string) string

	hostKeyOnly bool // only fetch the host key, without logging in (see Connector.FetchHostKey)
}

// confirmCommand returns the command with which the person can confirm a host key.
func (c *Confirmation) confirmCommand(seen hostkey.SeenKey) string {
	if c.RetryCommand == nil {
		return trustCommand(seen)
	}
	return c.RetryCommand(seen.FingerprintFlagValue())
}

// Connect resolves a destination and dials it. Before fleet logs in to a jump host, the jump host's key must be
// pinned, or confirmed with the options in c (R2). If c is nil, every jump host's key must already be pinned. The
// target is different: Connect succeeds even if its key is new, and the caller must then confirm that key with
// DecideHostKey.
func (k *Connector) Connect(ctx context.Context, host string, flags sshconfig.Flags, c *Confirmation) (*Conn, error) {
	chain, err := k.Resolver.Chain(ctx, host, flags)
	if err != nil {
		return nil, err
	}
	for _, hop := range chain.Hops() {
		for _, line := range hop.Explain() {
			k.Notef("%s", line)
		}
	}
	return k.ConnectChain(ctx, chain, c)
}

// ConnectChain is like Connect, but its destination is already resolved.
func (k *Connector) ConnectChain(ctx context.Context, chain *sshconfig.Chain, c *Confirmation) (*Conn, error) {
	output := &bannerFilter{out: cmp.Or(k.Output, io.Discard), mode: k.Banners}
	conn, err := k.dialChain(ctx, chain, c, output)
	output.finish(err != nil && !errors.Is(err, context.Canceled) && !errors.As(err, new(hostKeySeenError)))
	return conn, err
}

func (k *Connector) dialChain(ctx context.Context, chain *sshconfig.Chain, c *Confirmation, output io.Writer) (*Conn, error) {
	route := &Route{Chain: chain, Pins: k.Pins, StartTransport: k.StartTransport, Refusals: k.Refusals, OnJumpKey: k.OnJumpKey, Notef: k.Notef, Output: output}
	route.Prompts = k.Prompts
	route.agentQueues = k.AgentQueues
	hostKeyIDs := HostKeyIDs(chain)
	params := Params{Config: chain.Target, Pins: k.Pins, Notef: k.Notef, JumpChain: hostKeyIDs[len(hostKeyIDs)-1].Chain,
		Dial: func(ctx context.Context, _ *sshconfig.Config) (net.Conn, error) { return route.Dial(ctx) }}
	params.Output = output
	params.agentQueues = k.AgentQueues
	params.pkcs11Provider = chain.PKCS11Providers[chain.Target.Alias]
	if n := len(chain.Args); n > 0 {
		params.TrustArgs = chain.Args[n-1]
	}

	if c != nil {
		if err := c.checkHops(chain); err != nil {
			return nil, err
		}
		route.SkipPinning = c.SkipPinning
		route.DecideHostKey = func(ctx context.Context, seen hostkey.SeenKey) (string, error) { return k.DecideHostKey(ctx, seen, *c) }
		params.IgnorePins, params.hostKeyOnly = c.ReplacePin, c.hostKeyOnly
	}

	params.DialTimeout = route.DialTimeout()
	if c == nil || len(c.Fingerprints) == 0 {
		return Dial(ctx, params)
	}

	search := &keySearch{fingerprints: c.Fingerprints, servers: map[hostkey.Server]searchState{}}
	route.keySearch, params.keySearch = search, search
	jumps := &jumpKeyReporter{report: k.OnJumpKey}
	if k.OnJumpKey != nil {
		route.OnJumpKey = jumps.add
	}

	conn, err := search.dial(ctx, func() (*Conn, error) { return Dial(ctx, params) })
	jumps.finish(err)
	return conn, err
}

// checkHops rejects a --fingerprint value that names neither the target nor one of its jump hosts.
func (c *Confirmation) checkHops(chain *sshconfig.Chain) error {
	var hops [][]string
	for _, hop := range chain.Hops() {
		hops = append(hops, hostNames(hop))
	}
	return hostkey.CheckHops(c.Fingerprints, hops)
}

// DecideHostKey decides whether to accept a key that is not pinned yet. The key can be confirmed by a
// fingerprint on the command line, by evidence that the person accepts with --trust, or by the
// person's answer to a question. DecideHostKey returns which of these confirmed the key, or an error if
// none did (R2).
func (k *Connector) DecideHostKey(ctx context.Context, seen hostkey.SeenKey, c Confirmation) (by string, err error) {
	if same, err := hostkey.CompareFingerprints(c.Fingerprints, seen); same || err != nil {
		return hostkey.ByFingerprint, err
	}
	if c.Trust == hostkey.ByUnchanged && seen.PinnedOnOtherRoute {
		return hostkey.ByUnchanged, nil
	}
	if c.Trust != "" && c.Trust != hostkey.ByUnchanged { // a new jump host still needs the person
		return acceptByEvidence(seen, c)
	}

	if k.AskHostKey != nil {
		yes, err := k.AskHostKey(ctx, seen)
		if err != nil {
			return "", err
		}
		if yes {
			return hostkey.ByPrompt, nil
		}
		return "", fault.New(fault.HostKey, "host_key_unknown", "host key of %s was not confirmed", seen.HostKeyID)
	}

	f := unconfirmedWithHint(seen, c.confirmCommand(seen))
	for _, ev := range seen.Evidence {
		f.Hint += fmt.Sprintf("\n%s", ev)
		if ev.Kind != hostkey.EvidenceOther {
			f.Hint += fmt.Sprintf(": --trust %s accepts the key on that basis", ev.Kind)
		}
	}

	return "", f
}

// acceptByEvidence accepts a host key if the source named by --trust (known_hosts or cert-authority) confirms it.
func acceptByEvidence(seen hostkey.SeenKey, c Confirmation) (string, error) {
	trust := c.Trust
	if trust != hostkey.ByKnownHosts && trust != hostkey.ByCertAuthority {
		return "", fault.Usagef("--trust must be known_hosts or cert-authority, not %q", trust)
	}

	for _, ev := range seen.Evidence {
		if ev.Kind == hostkey.EvidenceOther {
			return "", fault.New(fault.HostKey, "host_key_changed", "host key changed: %s: expected %s got %s (%s:%d)",
				seen.HostKeyID, ev.Expected, hostkey.Describe(seen.Key), ev.File, ev.Line)
		}
	}

	hint := unconfirmedWithHint(seen, c.confirmCommand(seen)).Hint
	for _, ev := range seen.Evidence {
		if ev.Kind == trust {
			return trust, nil
		}
		hint = fmt.Sprintf("%s: to accept the key on that basis, use --trust %s instead", ev, ev.Kind)
	}

	why, err := seen.WhyNoEvidence(trust, time.Now())
	if err != nil {
		return "", err
	}

	return "", fault.New(fault.HostKey, "host_key_unknown", "host key unknown: %s: got %s, and --trust %s does not confirm it: %s",
		seen.HostKeyID, hostkey.Describe(seen.Key), trust, why).WithHint("%s", hint)
}
