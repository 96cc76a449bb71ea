package host

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/wire"
)

// signStatementCommand returns a hidden command for use by fleet-front. The command signs a statement about
// the plane's URL or root certificate, and rejects any other input.
func signStatementCommand(b Build) *command.Command {
	return &command.Command{
		Name: "sign-statement", Summary: "read a statement about the plane from standard input, and sign it", Hidden: true,
		Flags: command.Flags{command.String(nil, "key", "", "private key `FILE`, or the public half of a key that the ssh-agent holds")},
		Run: func(ctx context.Context, c *command.Call) error {
			text, err := io.ReadAll(io.LimitReader(c.Input(), wire.MaxStatement+1))
			if err != nil {
				return err
			}
			st, err := wire.ParseStatement(text)
			if err != nil {
				return fault.Usagef("cannot sign standard input: %s", err)
			}
			e, err := newEnv(b, c)
			if err != nil {
				return err
			}
			p, err := operator.CurrentPlane(c)
			if err != nil {
				return err
			}
			key, done, err := e.loginKey(c.String("key"), p)
			if err != nil {
				return err
			}
			defer done()
			what := "the plane is at " + st.Value()
			if st.Kind == wire.MaterialTrust {
				pin, err := pinOf(st.RootsPEM)
				if err != nil {
					return err
				}
				what = "the plane's root is " + pin
			}
			c.Notef("using the key %s to sign the statement that %s (version %d, for the machines that reach the plane at %s)", ssh.FingerprintSHA256(key.PublicKey()), what, st.Version, strings.Join(st.Planes, ", "))
			sig, err := artifact.Sign(text, key, wire.NamespaceMaterial)
			if err != nil {
				return err
			}
			_, err = c.Stdout.Raw().Write([]byte(sig))
			return err
		},
	}
}

// signChangeCommand returns a hidden command for use by fleet-front. The command signs a request to change
// permissions at the plane, and prints the value for wire.HeaderSignature. It rejects any other input.
func signChangeCommand(b Build) *command.Command {
	return &command.Command{
		Name: "sign-change", Args: "METHOD PATH SHA256 NONCE", Summary: "sign a request to the plane", Hidden: true, Min: 4, Max: 4,
		Flags: append(command.JSONFlags(false), command.Bool(nil, "touch", "use a security key")),
		Run: func(ctx context.Context, c *command.Call) error {
			change, nonce := wire.Change{Method: c.Arg(0), Path: c.Arg(1)}, c.Arg(3)
			n, err := hex.Decode(change.Body[:], []byte(c.Arg(2)[:min(len(c.Arg(2)), 2*len(change.Body))]))
			if err != nil || n != len(change.Body) || !strings.HasPrefix(change.Path, "/v1/") || strings.ContainsFunc(change.Method+change.Path+nonce, unprintable) {
				return fault.Usagef("cannot sign: the arguments do not describe a request")
			}
			e, err := newEnv(b, c)
			if err != nil {
				return err
			}
			p, err := operator.CurrentPlane(c)
			if err != nil {
				return err
			}
			key, done, err := e.changeKey(p, c.Bool("touch"))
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
		},
	}
}

func unprintable(r rune) bool { return r <= ' ' || r > '~' }

// changeKey returns the key for signing permission changes: a security key if "touch" is set, and otherwise
// the login key.
func (e *env) changeKey(p *operator.Plane, touch bool) (ssh.Signer, func(), error) {
	if touch {
		return e.securityKey(p)
	}
	key, done, err := e.loginKey("", p)
	if err == nil && ssh.FingerprintSHA256(key.PublicKey()) == p.Key() {
		return key, done, nil
	}
	if err == nil {
		done()
	}
	return nil, nil, fault.New(fault.NeedPerson, wire.CodeSignatureRequired, "cannot sign this change: your login key %s is neither in the ssh-agent nor in ~/.ssh", p.Key()).
		WithHint("log in with fleet login %s --key FILE, and run the command again within ten minutes", p.URL())
}

// pinOf returns the pin of a root certificate, as planed prints it.
func pinOf(rootPEM string) (string, error) {
	block, rest := pem.Decode([]byte(rootPEM))
	if block == nil {
		return "", fault.Usagef("the statement contains no root certificate")
	}
	if len(bytes.TrimSpace(rest)) > 0 { // refuse a second certificate, because the person sees only one pin
		return "", fault.Usagef("the statement contains more than one root certificate")
	}
	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return "", fault.Usagef("the root certificate in the statement is malformed")
	}
	sum := sha256.Sum256(c.RawSubjectPublicKeyInfo)
	return fmt.Sprintf("sha256:%x", sum), nil
}
