package ssh

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/ssh/sshconfig"
)

// heldKey stands for a key in an ssh-agent.
type heldKey struct {
	ssh.Signer
	public ssh.PublicKey
}

func (k heldKey) PublicKey() ssh.PublicKey { return k.public }

// foreignKey returns a key of a type that fleet does not implement, and its private and public files.
func foreignKey() (ssh.PublicKey, map[string][]byte) {
	const name = "ssh-mldsa44-ed25519@openssh.com"
	key := &agent.Key{Format: name, Blob: ssh.Marshal(struct{ Type, Key string }{name, "public"})}
	body := ssh.Marshal(struct {
		Cipher, KDF, KDFOptions string
		Keys                    uint32
		Public, Private         []byte
	}{"none", "none", "", 1, key.Blob, nil})
	private := pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: append([]byte("openssh-key-v1\x00"), body...)})
	return key, map[string][]byte{"id": private, "id.pub": ssh.MarshalAuthorizedKey(key)}
}

func TestForeignKeyWorksThroughAgent(t *testing.T) {
	key, files := foreignKey()
	for name, text := range files {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}

		a := &loginKeyLoader{config: &sshconfig.Config{}, notef: t.Logf, keyFileCache: map[string]cachedKeyFile{}}
		signer := a.signerForFile(path, nil)
		if said := strings.Join(a.skipReasons, "\n"); signer != nil || !strings.Contains(said, "ssh-add") || !strings.Contains(said, key.Type()) {
			t.Errorf("%s: got %q, want the type and ssh-add", name, said)
		}
		if a.signerForFile(path, []ssh.Signer{heldKey{public: key}}) == nil {
			t.Errorf("%s: the ssh-agent's copy is not used", name)
		}
	}
}

func FuzzParseForeignKey(f *testing.F) {
	_, files := foreignKey()
	f.Add(files["id"])
	f.Add(files["id.pub"])
	f.Add([]byte("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if key := ParseUnsupportedKey(text); key != nil && key.Type() == ssh.KeyAlgoED25519 {
			t.Error("a supported key counts as foreign")
		}
	})
}
