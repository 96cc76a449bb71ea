package keyring

import (
	"encoding/pem"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestInvitedKeyIsFoundBehindIdentityAgent(t *testing.T) {
	h := newKeyHome(t)
	h.write(t, ".ssh/config", "IdentityAgent "+h.serveAgent(t)+"\n")
	if err := writeNewKey(h.dir + "/.ssh/id_rsa"); err != nil {
		t.Fatal(err)
	}

	invited := NewSource("", h.dir+"/.ssh/id_ed25519").Fingerprint()
	key, done, err := NewSource("--key", "", invited).Open(h.call, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer done()

	if got := ssh.FingerprintSHA256(key.PublicKey()); got != invited {
		t.Errorf("got the key %s, want %s", got, invited)
	}
}

var securityKeyBlob = ssh.Marshal(struct{ Type, Key, Application string }{ssh.KeyAlgoSKED25519, strings.Repeat("k", 32), "ssh:"})

// securityKeyFile returns a file whose private part no library can use.
func securityKeyFile() []byte {
	header := ssh.Marshal(struct {
		Cipher, KDF, KDFOptions string
		Keys                    uint32
		Public, Private         []byte
	}{"none", "none", "", 1, securityKeyBlob, append(make([]byte, 8), securityKeyBlob...)})
	return pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: append([]byte("openssh-key-v1\x00"), header...)})
}

// securityAgent has one security key, whose signatures carry these flags.
type securityAgent struct {
	agent.Agent
	flags byte
}

func (securityAgent) List() ([]*agent.Key, error) {
	return []*agent.Key{{Format: ssh.KeyAlgoSKED25519, Blob: securityKeyBlob}}, nil
}

func (a securityAgent) Sign(ssh.PublicKey, []byte) (*ssh.Signature, error) {
	return &ssh.Signature{Format: ssh.KeyAlgoSKED25519, Rest: []byte{a.flags, 0, 0, 0, 1}}, nil
}

func TestFileOfSecurityKeySignsOnlyWithTouch(t *testing.T) {
	for flags, want := range map[byte]string{1: "", 0: wire.CodeTouchRequired} {
		h := newKeyHome(t)
		h.write(t, "sk", string(securityKeyFile()))
		h.write(t, ".ssh/config", "IdentityAgent "+h.serve(t, securityAgent{flags: flags})+"\n")
		key, done, err := OpenLoginKey(h.call, "--key", h.dir+"/sk", nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := key.Sign(nil, []byte("text")); fault.CodeOf(err) != want {
			t.Errorf("with the flags %d: %v", flags, err)
		}
		done()
	}
}

func FuzzPublicKeyIn(f *testing.F) {
	f.Add(securityKeyFile())
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, isCertificate := publicKeyIn(text).(*ssh.Certificate); isCertificate {
			t.Error("a certificate must stand for its key")
		}
	})
}
