package hostkey

import (
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
)

func newKey(t testing.TB) (ssh.PublicKey, ssh.Signer) {
	t.Helper()
	_, priv, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	s, err := ssh.NewSignerFromKey(priv)
	if err != nil {
		t.Fatal(err)
	}
	return s.PublicKey(), s
}

func store(t *testing.T) *Store { return OpenStore(t.TempDir()) }

func TestPinsBelongToOneServer(t *testing.T) { // R2
	s := store(t)
	a, _ := newKey(t)
	b, _ := newKey(t)

	hostKeyID, other := ServerID{Name: "box"}, ServerID{Name: "box", JumpChain: "bastion"}
	if err := s.Set(t.Context(), hostKeyID, a, ByFingerprint); err != nil {
		t.Fatal(err)
	}

	pins, err := s.OwnAndTeamPins(hostKeyID)
	if err != nil {
		t.Fatal(err)
	}

	if ok, err := CheckPinned(hostKeyID, pins, a); !ok || err != nil {
		t.Fatalf("CheckPinned: got %v, error %v; want ok = true and no error", ok, err)
	}

	_, err = CheckPinned(hostKeyID, pins, b)
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.HostKey ||
		!strings.Contains(f.Msg, "host key changed: box: expected ssh-ed25519 "+ssh.FingerprintSHA256(a)+" got ssh-ed25519 "+ssh.FingerprintSHA256(b)) {
		t.Fatal(err)
	}

	if pins, err := s.OwnAndTeamPins(other); err != nil || len(pins) != 0 {
		t.Fatal("a pin of one chain also applies to another:", pins, err)
	}
	if got := AlgorithmsOfPins(pins); !slices.Equal(got, []string{ssh.KeyAlgoED25519}) {
		t.Fatalf("AlgorithmsOfPins: got %v, want only ssh-ed25519", got)
	}
	if err := s.Remove(t.Context(), other); fault.Of(err).ExitStatus != fault.NotFound {
		t.Fatalf("Remove: got %v, want exit fault.NotFound", err)
	}

	if err := s.Remove(t.Context(), hostKeyID); err != nil {
		t.Fatal(err)
	}
	if ok, err := CheckPinned(hostKeyID, nil, a); ok || err != nil {
		t.Fatal("an unpinned key was taken for pinned", err)
	}
}

func knownFile(t *testing.T, lines ...string) string {
	p := filepath.Join(t.TempDir(), "known_hosts")
	if err := os.WriteFile(p, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return p
}

func linesFor(t testing.TB, file, name string) []KnownHostsLine {
	t.Helper()
	lines, err := ReadKnownHosts([]string{"/nonexistent", file}, name)
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

func auth(k ssh.PublicKey) string { return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(k))) }

func TestKnownHostsEvidenceSkipsMalformedLines(t *testing.T) {
	a, _ := newKey(t)
	b, _ := newKey(t)
	file := knownFile(t, "garbage", "box "+auth(a)[:30], "# comment", "", "*.example,!bad.example "+auth(a), "[box]:2222 "+auth(b), "box,10.1.1.1 "+auth(a))
	for _, c := range []struct {
		name string
		key  ssh.PublicKey
		want string
	}{
		{"box", a, EvidenceSameKey}, {"box", b, EvidenceDifferentKey}, {"[box]:2222", b, EvidenceSameKey},
		{"x.example", a, EvidenceSameKey}, {"bad.example", a, ""}, {"10.1.1.1", a, EvidenceSameKey}, {"BOX", a, EvidenceSameKey},
	} {
		e, err := FindEvidence(linesFor(t, file, c.name), c.name, c.key, time.Now())
		got := ""
		if len(e) > 0 {
			got = e[0].Kind
		}
		if err != nil || got != c.want {
			t.Errorf("%s: %v %v, want %q", c.name, e, err, c.want)
		}
	}
}

func TestHashedKnownHostsAgreeWithSSHKeygen(t *testing.T) {
	a, _ := newKey(t)
	file := knownFile(t, "box "+auth(a), "[box]:2222 "+auth(a))
	if out, err := exec.Command("ssh-keygen", "-H", "-f", file).CombinedOutput(); err != nil {
		t.Skipf("ssh-keygen cannot hash here: %v %s", err, out)
	}
	for name, want := range map[string]int{"box": 1, "[box]:2222": 1, "other": 0} {
		got := slices.DeleteFunc(linesFor(t, file, name), func(l KnownHostsLine) bool { return l.MatchedWithoutPort })
		if len(got) != want {
			t.Errorf("%s: %d lines, want %d", name, len(got), want)
		}
	}
}

func TestRevokedKeysAndAuthoritiesAreRefused(t *testing.T) { // R2
	host, _ := newKey(t)
	ca, caSigner := newKey(t)
	now := time.Now()

	cert := &ssh.Certificate{
		Key:             host,
		CertType:        ssh.HostCert,
		ValidPrincipals: []string{"box"},
		ValidAfter:      uint64(now.Add(-time.Hour).Unix()),
		ValidBefore:     uint64(now.Add(time.Hour).Unix()),
	}

	if err := cert.SignCert(rand.Reader, caSigner); err != nil {
		t.Fatal(err)
	}

	lines := linesFor(t, knownFile(t, "@cert-authority * "+auth(ca)), "box")
	if e, err := FindEvidence(lines, "box", cert, now); err != nil || len(e) != 1 || e[0].Kind != EvidenceAuthority {
		t.Fatalf(`FindEvidence(lines, "box", cert, now): got %v, error %v; want 1 entry, e[0].Kind = %v and no error`, e, err, EvidenceAuthority)
	}

	for what, c := range map[string]struct {
		name string
		now  time.Time
	}{"another host": {"other", now}, "expired": {"box", now.Add(2 * time.Hour)}} {
		if e, err := FindEvidence(lines, c.name, cert, c.now); err != nil || len(e) != 0 {
			t.Errorf("%s: FindEvidence: got %v, error %v; want nothing and no error", what, e, err)
		}
	}

	if o := AlgorithmsForUnpinnedHost(nil, lines); o[0] != ssh.CertAlgoED25519v01 {
		t.Errorf("AlgorithmsForUnpinnedHost: got %v, want o[0] = %v", o, ssh.CertAlgoED25519v01)
	}

	for _, line := range []string{"@revoked * " + auth(host), "@revoked * " + auth(ca)} {
		_, err := FindEvidence(linesFor(t, knownFile(t, line), "box"), "box", cert, now)
		if f := fault.Of(err); f == nil || f.ExitStatus != fault.HostKey {
			t.Errorf("%s: FindEvidence: got %v, want a fault with exit fault.HostKey", line, err)
		}
	}
}

func TestRevokedKeyIsFoundAfterManyLines(t *testing.T) { // R2
	host, _ := newKey(t)
	file := knownFile(t, strings.Repeat("# "+strings.Repeat("x", 1021)+"\n", 17<<10), "@revoked * "+auth(host))
	if _, err := FindEvidence(linesFor(t, file, "box"), "box", host, time.Now()); fault.Of(err) == nil || fault.Of(err).Code != "host_key_revoked" {
		t.Errorf("a file of 17 MiB revokes the key, but the error is %v", err)
	}
}

func TestKnownHostsFileThatCannotBeReadIsAnError(t *testing.T) { // R2
	host, _ := newKey(t)
	for what, file := range map[string]string{
		"a directory":           t.TempDir(),
		"a line without an end": knownFile(t, strings.Repeat("x", maxLineLength), "@revoked * "+auth(host)),
		"a torn revoked key":    knownFile(t, "@revoked * "+auth(host)[:50]),
		"no revoked key":        knownFile(t, "@revoked box,other"),
	} {
		if lines, err := ReadKnownHosts([]string{file}, "box"); fault.Of(err) == nil ||
			fault.Of(err).ExitStatus != fault.HostKey || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: ReadKnownHosts: got lines %v, error %v; want a host key fault that names the file", what, lines, err)
		}
	}

	others := knownFile(t, "@revoked other "+auth(host)[:50], "@revoked * ssh-moon AAAA")
	if lines, err := ReadKnownHosts([]string{others}, "box"); err != nil || len(lines) > 0 {
		t.Errorf("a torn key of another host, and a key of an unknown type: %v, %v", lines, err)
	}

	if lines, err := ReadKnownHosts([]string{"/dev/null/known_hosts", "/nonexistent"}, "box"); err != nil || len(lines) > 0 {
		t.Errorf("missing files: %v, %v", lines, err)
	}
}

func TestAlgorithmsPreferKnownKeyTypes(t *testing.T) {
	k, _ := newKey(t)
	o := AlgorithmsForUnpinnedHost(nil, []KnownHostsLine{{Key: k}})
	if o[0] != ssh.KeyAlgoED25519 || !slices.Contains(o, ssh.KeyAlgoRSASHA512) || slices.Contains(o, ssh.KeyAlgoRSA) {
		t.Errorf("AlgorithmsForUnpinnedHost: got %v, want ssh-ed25519 first, and RSA only with SHA-2", o)
	}
	if o := AlgorithmsForUnpinnedHost([]string{"x"}, nil); !slices.Equal(o, []string{"x"}) {
		t.Errorf(`AlgorithmsForUnpinnedHost: got %v, want ["x"]`, o)
	}
}

func TestCheckFingerprintRefusesOtherFormats(t *testing.T) {
	k, _ := newKey(t)
	fp := ssh.FingerprintSHA256(k)
	if CheckFingerprintSyntax(fp) != nil || CheckFingerprintSyntax(fp+"=") != nil || !HasFingerprint(fp+"=", k) {
		t.Errorf("fingerprint: got %v, want it accepted with and without padding", fp)
	}
	for _, bad := range []string{"", "MD5:aa", "SHA256:", "SHA256:abc", fp[7:], fp + "x"} {
		if CheckFingerprintSyntax(bad) == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}

func FuzzReadKnownHosts(f *testing.F) {
	k, _ := newKey(f)
	f.Add([]byte("@cert-authority *.x,!y " + auth(k)))
	f.Add([]byte("|1|JfKTdBh7rNbXkVAQCRp4OQoPfmI=|USECr3SWf1JUPsms5AqfD5QfxkM= " + auth(k)))
	dir := f.TempDir()

	f.Fuzz(func(t *testing.T, b []byte) {
		p := filepath.Join(dir, fmt.Sprint(os.Getpid()))
		if err := os.WriteFile(p, b, 0o600); err != nil {
			t.Fatal(err)
		}
		lines, err := ReadKnownHosts([]string{p}, "x")
		if err != nil {
			t.Fatal(err)
		}
		FindEvidence(lines, "x", k, time.Now())
	})
}

func TestPrincipalWithWildcard(t *testing.T) {
	key, authority := newKey(t)
	cert := &ssh.Certificate{Key: key, CertType: ssh.HostCert, ValidPrincipals: []string{"*.example.org"}, ValidBefore: ssh.CertTimeInfinity}
	if err := cert.SignCert(rand.Reader, authority); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"a.example.org": true, "[a.example.org]:2222": true, "example.org": false, "a.example.org.test": false} {
		if err := checkHostCert(cert, name, time.Now()); (err == nil) != want {
			t.Errorf("%s: checkHostCert: got %v, want success only for a matching principal", name, err)
		}
	}
}
