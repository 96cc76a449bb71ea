package keyring

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/system/durable"
)

// ErrNoKey is the cause of OpenLoginKey's error if the person has no SSH key at all, not even one that is locked or out of reach.
var ErrNoKey = errors.New("no SSH key found in the ssh-agent or in ~/.ssh")

// CreateDefaultKey writes ~/.ssh/id_ed25519 without a passphrase, and its public key. It replaces no file.
func CreateDefaultKey(c *command.Call) (file string, err error) {
	home := c.Getenv("HOME")
	if !filepath.IsAbs(home) {
		return "", errors.New("cannot create an SSH key, because HOME is not an absolute path")
	}
	file = filepath.Join(home, ".ssh", "id_ed25519")
	if err := writeNewKey(file); err != nil {
		return "", fmt.Errorf("cannot create an SSH key: %w", err)
	}
	return file, nil
}

func writeNewKey(file string) error {
	if _, err := os.Lstat(file + ".pub"); err == nil {
		return fmt.Errorf("%s.pub exists without its private key", file)
	}

	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}

	block, err := ssh.MarshalPrivateKey(private, "")
	if err != nil {
		return err
	}

	sshPublic, err := ssh.NewPublicKey(public)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if err := durable.WriteNewFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
		return err
	}

	return durable.WriteNewFile(file+".pub", ssh.MarshalAuthorizedKey(sshPublic), 0o644)
}
