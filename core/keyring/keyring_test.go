package keyring

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
)

// keyHome is the home of a person whose default key is encrypted, and who has no SSH_AUTH_SOCK.
type keyHome struct {
	dir  string
	key  ed25519.PrivateKey
	call *command.Call
}

func newKeyHome(t *testing.T) *keyHome {
	real, err := exec.LookPath("ssh")
	if err != nil {
		t.Skip("ssh is not installed")
	}

	h := &keyHome{dir: t.TempDir(), key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	block, err := ssh.MarshalPrivateKeyWithPassphrase(h.key, "", []byte("secret"))
	if err != nil {
		t.Fatal(err)
	}

	h.write(t, ".ssh/id_ed25519", string(pem.EncodeToMemory(block)))
	h.write(t, ".ssh/config", "")

	// ssh ignores HOME, so this one names the configuration.
	h.write(t, "bin/ssh", "#!/bin/sh\nexec "+real+" -F "+h.dir+"/.ssh/config \"$@\"\n")
	t.Setenv("PATH", h.dir+"/bin:"+os.Getenv("PATH"))
	t.Setenv("SSH_AUTH_SOCK", "")
	getenv := func(name string) string { return map[string]string{"HOME": h.dir}[name] }
	h.call = &command.Call{Getenv: getenv, Stderr: command.NewText(io.Discard)}
	return h
}

func (h *keyHome) write(t *testing.T, name, text string) {
	path := filepath.Join(h.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)); err != nil {
		t.Fatal(err)
	}
}

// serveAgent runs an ssh-agent with the key, and returns its socket.
func (h *keyHome) serveAgent(t *testing.T) string {
	keys := agent.NewKeyring()
	if err := keys.Add(agent.AddedKey{PrivateKey: h.key}); err != nil {
		t.Fatal(err)
	}
	return h.serve(t, keys)
}

func (h *keyHome) serve(t *testing.T, keys agent.Agent) string {
	l, err := net.Listen("unix", h.dir+"/a")
	if err != nil {
		t.Fatal(err)
	}

	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			agent.ServeAgent(keys, conn)
			conn.Close()
		}
	})
	t.Cleanup(func() { l.Close(); serving.Wait() })
	return l.Addr().String()
}

func (h *keyHome) checkSigns(t *testing.T, named string) {
	t.Helper()
	signer, done, err := OpenLoginKey(h.call, "--key", named, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer done()
	signature, err := signer.Sign(nil, []byte("text"))
	if err != nil || !ed25519.Verify(h.key.Public().(ed25519.PublicKey), []byte("text"), signature.Blob) {
		t.Errorf("the person's key did not sign: %v", err)
	}
}

func TestEncryptedKeyGetsHintToLoadIt(t *testing.T) {
	h := newKeyHome(t)
	_, _, err := OpenLoginKey(h.call, "--key", "", nil)
	f, ok := errors.AsType[*fault.Error](err)
	if !ok || f.Code != "no_key" {
		t.Fatalf("got %v", err)
	}
	if !strings.Contains(f.Hint, "ssh-add "+h.dir+"/.ssh/id_ed25519") || strings.Contains(f.Hint, "ssh-keygen") {
		t.Errorf("the hint is %q", f.Hint)
	}

	if onMac := fleetssh.SSHAddHint("darwin", "key"); !strings.Contains(onMac, "--apple-load-keychain") {
		t.Errorf("the hint on a Mac is %q", onMac)
	}
}

func TestSigningFindsIdentityAgent(t *testing.T) {
	h := newKeyHome(t)
	h.write(t, ".ssh/config", "Host *\nIdentityAgent "+h.serveAgent(t)+"\n")
	h.checkSigns(t, "")
	h.checkSigns(t, h.dir+"/.ssh/id_ed25519")
}

func TestSigningFindsIdentityFile(t *testing.T) {
	h := newKeyHome(t)
	block, err := ssh.MarshalPrivateKey(h.key, "")
	if err != nil {
		t.Fatal(err)
	}
	h.write(t, "work", string(pem.EncodeToMemory(block)))
	h.write(t, ".ssh/config", "IdentityFile "+h.dir+"/work\n")
	h.checkSigns(t, "")
}
