package host

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

type signStatementOptions struct {
	keyFile string
}

// signStatementCommand returns a hidden command for use by fleet-front. The command signs a statement about
// the plane's URL or root certificate, and rejects any other input.
func signStatementCommand(b Build) *command.Command {
	opts := new(signStatementOptions)
	return &command.Command{
		Name:    "sign-statement",
		Summary: "read a statement about the plane from standard input, and sign it",
		Hidden:  true,
		Flags:   command.Flags{command.String(&opts.keyFile, "key", "", ask.KeyUsage)},
		Run:     withEnv(b, opts.run),
	}
}

func (opts *signStatementOptions) run(ctx context.Context, e *env, c *command.Call) error {
	text, err := io.ReadAll(io.LimitReader(c.Input(), wire.MaxStatement+1))
	if err != nil {
		return err
	}
	st, err := wire.ParseStatement(text)
	if err != nil {
		return fault.Usagef("cannot sign standard input: %s", err)
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	key, done, err := e.loginKey("--key", opts.keyFile, p)
	if err != nil {
		return err
	}
	defer done()
	what := "the plane is at " + st.Value()
	if st.RootsPEM == wire.SystemRoots {
		what = "the plane has a public certificate, which the roots of each machine's system verify"
	} else if st.Kind == wire.MaterialTrust {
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
