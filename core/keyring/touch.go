package keyring

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// TouchAdmitter wraps a plane client to support planes that require a security key for admitting machines.
type TouchAdmitter struct {
	*planeclient.Client
	Call  *command.Call
	Plane *localstate.Plane
}

// Admit asks the plane to admit a machine. If the plane demands a security key, Admit asks the person to touch
// the key and retries.
func (t TouchAdmitter) Admit(ctx context.Context, r wire.AdmitRequest) (wire.AdmitAnswer, error) {
	a, err := t.Client.Admit(ctx, r)
	if !IsTouchRequired(err) {
		return a, err
	}
	if r.TouchProof, err = SignAdmitWithTouch(ctx, t.Call, t.Plane, t.Client, wire.AdmitTouchSubject(r.InstallationDigest, r.CredentialDigest)); err != nil {
		return a, err
	}
	return t.Client.Admit(ctx, r)
}

// IsTouchRequired reports whether the plane has asked for the signature of a security key.
func IsTouchRequired(err error) bool {
	f, ok := errors.AsType[*fault.Error](err)
	return ok && f.Code == wire.CodeTouchRequired
}

// chooseSecurityKey picks a hardware security key from the ssh-agent. It prefers the login key. Failing that, the
// ssh-agent must hold exactly one security key. done() closes the connection to the ssh-agent.
func chooseSecurityKey(c *command.Call, p *localstate.Plane) (key ssh.Signer, done func(), err error) {
	ring := openKeyring(c)
	if !slices.ContainsFunc(ring.agentKeys, isSecurityKey) {
		ring.addFromSSHConfig()
	}

	done = ring.close
	var keys []ssh.Signer
	var names []string
	for _, held := range ring.agentKeys {
		if !isSecurityKey(held) {
			continue
		}
		fp := ssh.FingerprintSHA256(held.signer.PublicKey())
		if fp == p.Login().KeyFingerprint() {
			return held.signer, done, nil
		}
		keys = append(keys, held.signer)
		names = append(names, fp)
	}

	if len(keys) == 1 {
		return keys[0], done, nil
	}

	done()
	if len(keys) > 1 {
		return nil, nil, fault.New(fault.Usage, "which_key", "the ssh-agent has %d security keys", len(keys)).
			WithHint("log in with the one that you want to use:\n%s", strings.Join(names, "\n"))
	}

	f := fault.New(fault.Refused, wire.CodeTouchRequired, "this plane requires you to touch a security key, but no security key is loaded in the ssh-agent").
		WithHint("load it, for example with ssh-add ~/.ssh/id_ed25519_sk")
	if ring.sshAgentErr != nil {
		f = f.WithHint("cannot connect to the ssh-agent: %s", ring.sshAgentErr)
	}

	return nil, nil, f
}

// SignAdmitWithTouch asks the person to touch a security key, and returns the key's signature for `subject`.
func SignAdmitWithTouch(ctx context.Context, c *command.Call, p *localstate.Plane, client *planeclient.Client, subject string) (*wire.Touch, error) {
	key, done, err := chooseSecurityKey(c, p)
	if err != nil {
		return nil, err
	}
	defer done()

	ch, err := client.Challenge(ctx)
	if err != nil {
		return nil, err
	}

	pub := key.PublicKey()
	c.Notef("touch your security key %s", ssh.FingerprintSHA256(pub))
	sig, err := artifact.Sign(wire.AdmitTextToSign(ch.Nonce, client.URL(), subject), key, wire.NamespaceAdmit)
	if err != nil {
		return nil, fmt.Errorf("signing with the security key failed: %w", err)
	}

	return &wire.Touch{Nonce: ch.Nonce, PublicKey: strings.TrimSpace(string(ssh.MarshalAuthorizedKey(pub))), Signature: string(sig)}, nil
}

func isSecurityKey(c candidate) bool { return NeedsTouch(c.signer) }

// NeedsTouch reports whether the key is a security key.
func NeedsTouch(key ssh.Signer) bool { return strings.HasPrefix(key.PublicKey().Type(), "sk-") }
