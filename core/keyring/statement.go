package keyring

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// SignPlaneStatement signs a statement about the plane's URL or root certificate, and says what it signs. "file" is the value
// of --key.
func SignPlaneStatement(c *command.Call, p *localstate.Plane, file string, text []byte) (string, error) {
	st, err := wire.ParseStatement(text)
	if err != nil {
		return "", fault.Usagef("cannot sign the statement: %s", err)
	}

	key, done, err := OpenLoginKey(c, "--key", file, p)
	if err != nil {
		return "", err
	}
	defer done()

	what := "the plane is at " + st.URLOrRoots()
	if st.RootsPEM == wire.SystemRoots {
		what = "the plane has a public certificate, verified by each machine's system roots"
	} else if st.Kind == wire.MaterialTrust {
		pin, err := rootCertPin(st.RootsPEM)
		if err != nil {
			return "", err
		}
		what = "the plane's root is " + pin
	}

	c.Notef("using the key %s to sign the statement that %s (version %d, for the machines that reach the plane at %s)",
		ssh.FingerprintSHA256(key.PublicKey()), what, st.Version, strings.Join(st.PlaneURLs, ", "))
	sig, err := artifact.Sign(text, key, wire.NamespaceMaterial)
	return string(sig), err
}

// rootCertPin returns the pin of a root certificate, as planed prints it.
func rootCertPin(rootPEM string) (string, error) {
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
