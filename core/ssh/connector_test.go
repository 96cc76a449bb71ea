package ssh

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestTrustSaysWhyThereIsNoEvidence(t *testing.T) { // R2
	host, _ := signers(t)
	authority, _ := signers(t)
	certificate := func(expires time.Time) ssh.PublicKey {
		c := &ssh.Certificate{Key: host.PublicKey(), CertType: ssh.HostCert, ValidPrincipals: []string{"box"}, ValidBefore: uint64(expires.Unix())}
		if err := c.SignCert(rand.Reader, authority); err != nil {
			t.Fatal(err)
		}
		return c
	}

	dir := t.TempDir()
	known := filepath.Join(dir, "known_hosts")
	if err := os.WriteFile(known, append([]byte("@cert-authority box "), ssh.MarshalAuthorizedKey(authority.PublicKey())...), 0o600); err != nil {
		t.Fatal(err)
	}

	valid, expired := certificate(time.Now().Add(time.Hour)), certificate(time.Now().Add(-time.Hour))
	for name, c := range map[string]struct {
		file, trust string
		key         ssh.PublicKey
		why, hint   string
	}{
		"no line": {filepath.Join(dir, "none"), hostkey.ByKnownHosts,
			host.PublicKey(), "no known_hosts file has this key", "--fingerprint SHA256:"},
		"expired certificate": {known, hostkey.ByKnownHosts, expired, "is not valid: it expired at ", "--fingerprint SHA256:"},
		"authority instead": {known, hostkey.ByKnownHosts, valid,
			known + ":1 lists the authority that signed the host's certificate", "on that basis, use --trust cert-authority"},
		"no certificate": {known, hostkey.ByCertAuthority, host.PublicKey(),
			"the host presented no certificate from the authority in " + known + ":1", "--fingerprint SHA256:"},
		"expired for authority": {known, hostkey.ByCertAuthority, expired, "is not valid: it expired at ", "--fingerprint SHA256:"},
	} {
		p, err := newPeer(&sshconfig.Config{Alias: "box", HostName: "box", Port: 22, User: "dana", UserKnownHostsFiles: []string{c.file}},
			hostkey.ServerID{Name: "box"}, hostkey.OpenStore(dir), false, nil, t.Logf)
		if err != nil {
			t.Fatal(err)
		}

		if err := p.CheckHostKey(c.key); err != nil {
			t.Fatal(err)
		}

		_, err = (&Connector{}).DecideHostKey(t.Context(), p.SeenHostKey(), HostKeyOptions{TrustSource: c.trust})
		if f := fault.Of(err); f == nil || f.Code != "host_key_unknown" || !strings.Contains(f.Msg, c.why) || !strings.Contains(f.Hint, c.hint) {
			t.Errorf(`%s: Decide: got %+v, want a fault with code "host_key_unknown", message containing %q and hint containing %q`, name, f, c.why, c.hint)
		}
	}
}

func TestUnreadableKnownHostsFileStopsConnection(t *testing.T) { // R2
	dir := t.TempDir() // a directory can be opened, but not read as a file
	_, err := newPeer(&sshconfig.Config{Alias: "box", HostName: "box", Port: 22, User: "dana", UserKnownHostsFiles: []string{dir}},
		hostkey.ServerID{Name: "box"}, hostkey.OpenStore(t.TempDir()), false, nil, t.Logf)
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.HostKey || !strings.Contains(f.Msg, dir) || !strings.Contains(f.Hint, "UserKnownHostsFile") {
		t.Errorf(`newPeer: got %+v, want a fault with exit fault.HostKey, message containing %q and hint containing "UserKnownHostsFile"`, f, dir)
	}
}

// A transport plugin can ask for the algorithms of a jump host while its key is checked. The race
// detector reports unsynchronized access.
func TestHostKeyAlgorithmsRunWhileKeyIsChecked(t *testing.T) {
	host, _ := signers(t)
	p, err := newPeer(&sshconfig.Config{Alias: "box", HostName: "box", Port: 22, User: "dana", HostKeyAlgorithms: []string{ssh.KeyAlgoRSASHA512}},
		hostkey.ServerID{Name: "box"}, hostkey.OpenStore(t.TempDir()), false, nil, t.Logf)
	if err != nil {
		t.Fatal(err)
	}

	p.pins = []hostkey.Pin{{Type: ssh.KeyAlgoED25519}}
	var wg sync.WaitGroup
	wg.Go(func() { p.CheckHostKey(host.PublicKey()) })
	wg.Go(func() {
		if _, err := p.HostKeyAlgorithms(); err == nil || strings.Contains(fault.Of(err).Hint, "SHA256:") {
			t.Errorf(`HostKeyAlgorithms: got %+v, want an error with hint without "SHA256:"`, err)
		}
	})

	wg.Wait()
}

func TestChangedKeyWithCertificateNeedsNoFingerprint(t *testing.T) { // R2
	old, _ := signers(t)
	store, hostKeyID := hostkey.OpenStore(t.TempDir()), hostkey.ServerID{Name: "box"}
	if err := store.Set(t.Context(), hostKeyID, old.PublicKey(), hostkey.ByCertAuthority); err != nil {
		t.Fatal(err)
	}

	p, err := newPeer(&sshconfig.Config{Alias: "box", HostName: "box", Port: 22, User: "dana"}, hostKeyID, store, false, nil, t.Logf)
	if err != nil {
		t.Fatal(err)
	}

	p.TrustCommandArgs = []string{"box", "-p", "22"}
	changed, _ := signers(t)
	for _, err := range []error{p.CheckHostKey(changed.PublicKey()), p.noCommonHostKeyTypeError("no common algorithm")} {
		if f := fault.Of(err); f == nil || f.ExitStatus != fault.HostKey || !strings.HasSuffix(f.Hint, "\nfleet trust box -p 22 --trust cert-authority") {
			t.Errorf("changed key: got %+v, want a host key fault with a hint to trust the certificate authority", f)
		}
	}
}

func TestHostKeyTypeErrorNamesPinAndConfiguration(t *testing.T) { // R2
	p := &Peer{Config: &sshconfig.Config{HostName: "box", Port: 22, User: "dana", HostKeyAlgorithms: []string{ssh.KeyAlgoRSASHA512}},
		pins: []hostkey.Pin{{Type: ssh.KeyAlgoED25519}}, TrustCommandArgs: []string{"box", "-i", "a key"}}
	_, err := p.HostKeyAlgorithms()
	f := fault.Of(err)
	if f == nil || !strings.HasSuffix(f.Msg, "its pinned host key has the type ssh-ed25519, but HostKeyAlgorithms allows only rsa-sha2-512") ||
		!strings.HasSuffix(f.Hint, "\nfleet trust box -i 'a key'") {
		t.Errorf("%+v", f)
	}

	f = fault.Of(p.noCommonHostKeyTypeError("no common algorithm for host key; we offered: [ssh-ed25519]"))
	if !strings.HasSuffix(f.Msg, "no longer has a host key of the pinned type ssh-ed25519: no common algorithm for host key; we offered: [ssh-ed25519]") {
		t.Errorf("noCommonHostKeyTypeError: got %+v, want a message that names the pinned type", f)
	}
}
