package host

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

type signChangeOptions struct {
	method, path, bodyDigest, nonce string
	touch                           bool
}

// signChangeCommand returns a hidden command for use by fleet-front. The command signs a request to change
// permissions at the plane, and prints the value for wire.HeaderSignature. It rejects any other input.
func signChangeCommand(b Build) *command.Command {
	opts := new(signChangeOptions)
	return &command.Command{
		Name:       "sign-change",
		Args:       "METHOD PATH SHA256 NONCE",
		Summary:    "sign a request to the plane",
		Hidden:     true,
		Min:        4,
		Max:        4,
		Positional: []*string{&opts.method, &opts.path, &opts.bodyDigest, &opts.nonce},
		Flags:      command.JSONFlags(false).With(command.Bool(&opts.touch, "touch", "use a security key")),
		Run:        withEnv(b, opts.run),
	}
}

func (opts *signChangeOptions) run(ctx context.Context, e *env, c *command.Call) error {
	change, nonce := wire.Change{Method: opts.method, Path: opts.path}, opts.nonce
	n, err := hex.Decode(change.Body[:], []byte(opts.bodyDigest[:min(len(opts.bodyDigest), 2*len(change.Body))]))
	if err != nil || n != len(change.Body) || !strings.HasPrefix(change.Path, "/v1/") || strings.ContainsFunc(change.Method+change.Path+nonce, unprintable) {
		return fault.Usagef("cannot sign: the arguments do not describe a request")
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	key, done, err := e.changeKey(p, opts.touch)
	if err != nil {
		return err
	}
	defer done()
	sig, err := sshsig.Sign(bytes.NewReader(wire.ChangeMessage(nonce, p.URL(), change)), key, sshsig.HashSHA512, wire.NamespaceChange)
	if err != nil {
		return fmt.Errorf("the key %s did not sign: %w", ssh.FingerprintSHA256(key.PublicKey()), err)
	}
	_, err = c.Stdout.Printf("%s\n", wire.ChangeSignature{Nonce: nonce, Signature: sig.Marshal()})
	return err
}

func unprintable(r rune) bool { return r <= ' ' || r > '~' }

// changeKey returns the key for signing permission changes: a security key if "touch" is set, and otherwise
// the login key.
func (e *env) changeKey(p *operator.Plane, touch bool) (ssh.Signer, func(), error) {
	if touch {
		return e.securityKey(p)
	}
	key, done, err := e.loginKey("--key", "", p)
	if err == nil && ssh.FingerprintSHA256(key.PublicKey()) == p.Key() {
		return key, done, nil
	}
	if err == nil {
		done()
	}
	return nil, nil, fault.New(fault.NeedPerson, wire.CodeSignatureRequired, "cannot sign this change: your login key %s is neither in the ssh-agent nor in ~/.ssh", p.Key()).
		WithHint("log in with fleet login %s --key FILE, and run the command again within ten minutes", command.Quote(p.URL()))
}
