//go:build integration

package moving_test

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"math/big"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func writeText(t testing.TB, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// publicCertificate makes a new CA the only root of the system for the programs that start afterwards. It returns the
// flags with which planed presents a certificate from this CA.
func (w *world) publicCertificate() (flags []string) {
	issue := func(template, parent *x509.Certificate, key, signer *ecdsa.PrivateKey) *x509.Certificate {
		template.SerialNumber = big.NewInt(1)
		template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().AddDate(0, 3, 0)
		return must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer))))
	}

	rootKey, key := must(ca.NewKey()), must(ca.NewKey())
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "public " + rand.Text()}, IsCA: true, BasicConstraintsValid: true}
	root := issue(template, template, rootKey, rootKey)
	leaf := issue(&x509.Certificate{DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}, root, key, rootKey)
	writeText(w.t, w.root+"/system.pem", string(ca.EncodeCert(root)))
	writeText(w.t, w.root+"/public.pem", string(ca.EncodeCert(leaf)))
	writeText(w.t, w.root+"/public.key", string(must(ca.EncodeKey(key))))
	w.env = append(w.env, "SSL_CERT_FILE="+w.root+"/system.pem", "SSL_CERT_DIR="+w.t.TempDir())
	return []string{"--tls-cert", w.root + "/public.pem", "--tls-key", w.root + "/public.key"}
}

func (w *world) restart(args ...string) {
	w.t.Helper()
	w.plane.end(syscall.SIGTERM)
	w.args = args
	w.serve()
}

// logs waits until the plane's log contains the text.
func (w *world) logs(text string) {
	w.t.Helper()
	w.poll("a line in the plane's log", func() error {
		if !strings.Contains(w.log.String(), text) {
			return errorf("none contains %q", text)
		}
		return nil
	})
}

// checksInAgain waits until the plane accepts a check that the machine has begun after the call.
func (a *agent) checksInAgain() {
	a.w.t.Helper()
	for range 2 {
		before := a.w.show(a.name).LastCheck
		a.w.poll(a.name+" to check", func() error {
			if now := a.w.show(a.name).LastCheck; now == nil || before != nil && !now.After(before.Time) {
				return errorf("the last check was at %s", now)
			}
			return nil
		})
	}
}

// launch starts agentd and does not wait for it.
func (a *agent) launch() {
	a.process = run(a.w.t, &a.log, a.w.env, a.w.agentd, "run", "--data", a.data, "--runtime", a.run)
}

// TestPublicCertificateAndBack also replaces the public root while agentd runs.
func TestPublicCertificateAndBack(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t)
	own, withoutPublic := readFile(t, w.data+"/root.pem"), w.args
	public := w.publicCertificate()
	a := w.agent("box", own)
	a.takes(w.key)
	w.fails(9, "--tls-cert", "rotate", "ca", "--to", "system", "--key", w.key)
	w.restart(append(withoutPublic, public...)...)
	a.checksInAgain()
	w.logs("fleet rotate ca --to system")
	w.must("fleet", "rotate", "ca", "--to", "system", "--key", w.key, "--timeout", "2m")
	a.trusts(2, wire.SystemRoots)
	w.fleetTrusts(wire.SystemRoots)

	w.restart(withoutPublic...)
	w.logs("not_known_to_have_the_root=box")
	w.restart(append(withoutPublic, w.publicCertificate()...)...)
	a.checksInAgain()

	w.must("fleet", "rotate", "ca", "--to", w.pin, "--key", w.key, "--timeout", "2m")
	w.fleetTrusts(own)
	w.restart(withoutPublic...)
	a.trusts(3, own)
	a.checksInAgain()
}

func TestPublicCertificateKeepsReleasedAgents(t *testing.T) { // R26
	t.Parallel()
	released.Each(t, released.All, func(t *testing.T, release released.Release) {
		w := newWorldOf(t, "planed", release.Need(t).Agentd())
		a := w.agent("box", readFile(t, w.data+"/root.pem"))
		w.restart(append(w.args, w.publicCertificate()...)...)
		a.checksInAgain()
	})
}

func TestInstallerReplacesOnlyARootThatFails(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t)
	old := readFile(t, w.data+"/root.pem")
	a := w.agent("box", old) // it has no signers, so it stays with its root
	m := &rotations{world: w}
	pin, key := m.prepareRoot()
	w.must("fleet", "rotate", "ca", "--to", pin, "--key", w.key, "--leave", "box", "--timeout", "2m")

	current := readFile(t, w.data+"/root.pem")
	repoint := func(roots, want string) {
		t.Helper()
		doc := must(json.Marshal(wire.PlaneEndpoint{URL: w.url, RootsPEM: roots}))
		_, errOut, exit := w.run(string(doc), "agentd", "credential", "repoint", "--data", a.data, "--runtime", a.run)
		if exit != 0 || a.plane().RootsPEM != want {
			t.Fatalf("the machine has the wrong root: exit %d: %s", exit, errOut)
		}
	}

	repoint(current, old)
	if _, errOut, exit := w.run("", "planed", "ca", "renew", "--data", w.data, "--root-key", key); exit != 9 || !strings.Contains(errOut, "box") {
		t.Fatalf("the renewal does not refuse and name the machine: exit %d: %s", exit, errOut)
	}

	w.must("planed", "ca", "renew", "--data", w.data, "--root-key", key, "--force")
	w.restart(w.args...)
	repoint(current, current)
	a.checksInAgain()
	repoint(old, current)
}

func TestQuietRotationSpeaksOnlyOfFailures(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must("planed", "gate", "new", w.root+"/gate")
	w.restart(append(w.args, "--gate-token-file", w.root+"/gate")...)
	for _, name := range []string{"one", "two"} {
		w.agent(name, readFile(t, w.data+"/root.pem")).stop()
	}

	for _, c := range []struct {
		args  string
		exit  int
		words string
	}{
		{"rotate --all", 0, ""},
		{"rotate one", 0, ""},
		{"rotate --all --wait --timeout 1s", 8, "2 of 2 machines have not rotated"},
		{"rotate gate --timeout 1s", 8, "the rotation of the gate token is in step"},
		{"rotate gate --leave kind!=server", 0, ""},
		{"rotate gate --status", 2, "--quiet"},
	} {
		out, errOut, exit := w.run("", "fleet", append(strings.Fields(c.args), "--quiet")...)
		if exit != c.exit || out != "" || !strings.Contains(errOut, c.words) ||
			(errOut == "") != (exit == 0) || errOut != "" && !strings.HasPrefix(errOut, "fleet") {
			t.Errorf("fleet %s --quiet: exit %d: %q, %q", c.args, exit, out, errOut)
		}
	}
}
