//go:build integration

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// TestMoveBetweenBearerAndMTLS moves a machine from its bearer token to mutual TLS and back
// while one session keeps running. Then the machine is off until its certificate has
// expired, and still returns by itself.
func TestMoveBetweenBearerAndMTLS(t *testing.T) { // R5, R27, R34
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	w.poll("generation 2", func() error {
		if g := w.show("box").Credential.Generation; g != 2 {
			return fmt.Errorf("generation %d", g)
		}
		return nil
	})
	w.fails(9, "mutual TLS is not enabled", "rotate", "box", "--kind", "mtls")
	w.endPlane(syscall.SIGTERM)
	host, _, err := net.SplitHostPort(strings.TrimPrefix(w.url, "https://"))
	if err != nil {
		t.Fatal(err)
	}
	w.args = append(w.args, "--mtls-listen", net.JoinHostPort(host, "9443"), "--certificate-life", "20s")
	w.startPlane()

	ctx, cancel := context.WithTimeout(t.Context(), 2*hangAfter)
	defer cancel()

	session := w.cmd(ctx, "fleet", "exec", "-i", "box", "--", "cat")
	in, err := session.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	out, err := session.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := session.Start(); err != nil {
		t.Fatal(err)
	}

	lines := bufio.NewReader(out)
	lives := func(word string) {
		t.Helper()
		fmt.Fprintln(in, word)
		if line, err := lines.ReadString('\n'); err != nil || line != word+"\n" {
			t.Errorf("the session answers %q to %s: %v", line, word, err)
		}
		if got := w.must("fleet", "exec", "box", "--", "echo", word); got != word+"\n" {
			t.Errorf("want the unchanged word, got %q", got)
		}
	}

	lives("before")

	if doc := w.rotate(0, "--kind", "mtls", "--wait", "--timeout", longTimeout); doc.Status != wire.StatusDone || doc.CredentialKind != wire.KindMTLS {
		t.Errorf("want a finished move to mutual TLS, got %+v", doc)
	}

	up := w.awaitCheckIn("box")
	if up.Credential.Kind != wire.KindMTLS || up.Credential.ExpiresAt == nil {
		t.Errorf("want a present machine with a certificate, got %+v", up)
	}

	lives("up")
	w.must("fleet", "order", "submit", "box", "--wait", "--within", "2m", "--", "true") // reaches the plane with the certificate
	w.poll("the agent to promote its key", func() error {                               // the plane records the change to mutual TLS before the agent does
		if files := w.sh(h, "dana", `cd ~/.local/share/fleet-agent/*/ && stat -c '%a %n' certificate* && current/agentd status --json`); !strings.HasPrefix(
			files, "600 certificate\n600 certificate.copy\n{") ||
			!strings.Contains(files, `"credential_kind": "mtls"`) {
			return fmt.Errorf("want the files and the kind of an mTLS credential, got %s", files)
		}
		return nil
	})

	w.poll("a renewed certificate", func() error {
		if m := w.show("box"); !m.Credential.ExpiresAt.After(up.Credential.ExpiresAt.Time) || m.Presence != wire.Present {
			return fmt.Errorf("%+v", m.Credential)
		}
		return nil
	})

	lives("renewed")
	if doc := w.rotate(0, "--wait", "--timeout", longTimeout); doc.CredentialKind != wire.KindMTLS || doc.CredentialGeneration != up.Credential.Generation+1 {
		t.Errorf("want the next generation, still with mutual TLS, got %+v", doc)
	}

	w.install(h, "dana", "box") // a repeated install does not change the credential
	lives("replaced")
	if doc := w.rotate(0, "--kind", "bearer", "--wait", "--timeout", longTimeout); doc.CredentialKind != wire.KindBearer || doc.CredentialGeneration != up.Credential.Generation+2 {
		t.Errorf("want a bearer token of the next generation, got %+v", doc)
	}

	lives("down")
	in.Close()
	io.Copy(io.Discard, lines)
	if err := session.Wait(); err != nil {
		t.Errorf("the session ended with %v", err)
	}

	// If the certificate expires while the machine is off, the machine gets a new one by
	// itself.
	w.rotate(0, "--kind", "mtls", "--wait", "--timeout", longTimeout)
	if err := h.PowerOff(t.Context()); err != nil {
		t.Fatal(err)
	}

	asleep := w.show("box")
	w.poll("the certificate to expire", func() error {
		if left := time.Until(asleep.Credential.ExpiresAt.Time); left > 0 {
			return fmt.Errorf("%v left", left)
		}
		return nil
	})

	if err := h.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	w.poll("the machine to return", func() error {
		m := w.show("box")
		if m.Credential.Kind != wire.KindMTLS || !m.LastCheck.After(asleep.Credential.ExpiresAt.Time) {
			return fmt.Errorf("%+v, last check %v", m.Credential, m.LastCheck)
		}
		return nil
	})

	w.rotate(0, "--kind", "bearer", "--wait", "--timeout", longTimeout)
	w.must("fleet", "exec", "box", "--", "true")
	audit := w.must("fleet", "audit", "--machine", up.ID)
	for _, action := range []string{"credential.certify", "credential.key", "credential.rung"} {
		if !strings.Contains(audit, action) {
			t.Errorf("the audit has no %s: %s", action, audit)
		}
	}
}
