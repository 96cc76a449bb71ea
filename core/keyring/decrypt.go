package keyring

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"
	"golang.org/x/term"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/promptlock"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
)

// AgeIdentityFor returns an SSH key as an age identity. An ssh-agent cannot decrypt, so it needs the private key's file. It
// tries "named" first, and then the files that ssh would use. It asks for a passphrase on the terminal.
func AgeIdentityFor(c *command.Call, public ssh.PublicKey, named ...string) (age.Identity, error) {
	public, err := ssh.ParsePublicKey(public.Marshal()) // age cannot use the type that an ssh-agent returns
	if err != nil {
		return nil, err
	}

	keys := openKeyring(c)
	defer keys.close()

	keys.addFromSSHConfig()
	fingerprint := ssh.FingerprintSHA256(public)
	for _, path := range append(named, keys.keyFiles...) {
		path = strings.TrimSuffix(path, ".pub")
		text, err := textfile.ReadDecoded(path, MaxFile)
		if err != nil {
			continue
		}

		private, err := ssh.ParseRawPrivateKey(text)
		if locked, isLocked := errors.AsType[*ssh.PassphraseMissingError](err); isLocked {
			if locked.PublicKey == nil || ssh.FingerprintSHA256(locked.PublicKey) == fingerprint { // a PEM file hides its public key
				return agessh.NewEncryptedSSHIdentity(public, text, func() ([]byte, error) { return askPassphrase(c, path) })
			}
		}

		if signer, err := ssh.NewSignerFromKey(private); err == nil && ssh.FingerprintSHA256(signer.PublicKey()) == fingerprint {
			return agessh.ParseIdentity(text)
		}
	}

	return nil, fault.New(fault.Usage, "no_key", "cannot find the private key file for %s, which is needed because an ssh-agent cannot decrypt", fingerprint).
		WithHint("specify the file with --key; if the key is in a password manager, export it first")
}

func askPassphrase(c *command.Call, path string) ([]byte, error) {
	tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("%s has a passphrase, so run this command in a terminal", path)
	}
	defer tty.Close()

	release, err := promptlock.Acquire(c.Context(), tty)
	if err != nil {
		return nil, err
	}
	defer release()

	// In raw mode, Ctrl-C ends the prompt and not the process, so the terminal always gets its echo back.
	state, err := term.MakeRaw(int(tty.Fd()))
	if err != nil {
		return nil, err
	}
	defer term.Restore(int(tty.Fd()), state)

	passphrase, err := term.NewTerminal(tty, "").ReadPassword("Passphrase for " + printable.Line(path) + ": ")
	return []byte(passphrase), cmp.Or(c.Context().Err(), err)
}
