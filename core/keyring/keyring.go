package keyring

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
)

// signingHost is the host whose ssh configuration says where the person's keys are. No such host exists, so the
// answer consists of the settings for all hosts, unless the person has written a Host block for it.
const signingHost = "fleet.invalid"

// candidate is an SSH key that can sign.
type candidate struct {
	signer ssh.Signer
	origin string
}

func findByFingerprint(keys []candidate, fingerprint string) ssh.Signer {
	for _, c := range keys {
		if ssh.FingerprintSHA256(c.signer.PublicKey()) == fingerprint {
			return c.signer
		}
	}
	return nil
}

// keyring finds the person's SSH keys where ssh finds them. It begins with SSH_AUTH_SOCK and the default files. It adds
// IdentityAgent and IdentityFile only on demand, because that runs ssh, and can make a password manager ask to be unlocked.
type keyring struct {
	call            *command.Call
	agentKeys       []candidate          // the keys in the ssh-agents
	certExpiries    map[string]time.Time // of the certificates in the ssh-agents, by their keys' fingerprints
	keyFiles        []string
	sshConfigLoaded bool // addFromSSHConfig has run
	closers         []func()

	sshAgentErr   error    // why an ssh-agent did not list its keys
	unusableErrs  []error  // why files cannot sign, as of the last call of usableKeys
	unusableFiles []string // those files
}

// openKeyring connects to the ssh-agent. The keys of the keyring can sign until it is closed.
func openKeyring(c *command.Call) *keyring {
	k := &keyring{call: c, certExpiries: map[string]time.Time{}}
	k.addSSHAgentKeys(c.Getenv("SSH_AUTH_SOCK"))
	home := c.Getenv("HOME")
	if home == "" {
		home, _ = os.UserHomeDir()
	}

	if home != "" {
		for _, name := range sshconfig.DefaultKeyFileNames() {
			k.keyFiles = append(k.keyFiles, filepath.Join(home, ".ssh", name))
		}
	}

	return k
}

func (k *keyring) close() {
	for _, closeOne := range k.closers {
		closeOne()
	}
}

func (k *keyring) addSSHAgentKeys(socket string) {
	if socket == "" {
		return
	}

	conn, err := net.DialTimeout("unix", socket, 5*time.Second)
	if err != nil {
		k.sshAgentErr = err
		return
	}

	stop := context.AfterFunc(k.call.Context(), func() { conn.Close() })
	k.closers = append(k.closers, func() { stop(); conn.Close() })
	signers, err := fleetssh.ListSSHAgentKeys(conn, agent.NewClient(conn), 2*time.Minute) // allow time to touch a security key
	k.sshAgentErr = err

	for _, s := range signers {
		if cert := fleetssh.CertificateOf(s.PublicKey()); cert != nil {
			k.certExpiries[ssh.FingerprintSHA256(cert.Key)] = fleetssh.CertificateExpiry(cert)
		}
		key := asPlainKey(s)
		if key != nil && findByFingerprint(k.agentKeys, ssh.FingerprintSHA256(key.PublicKey())) == nil {
			k.agentKeys = append(k.agentKeys, candidate{key, "ssh-agent"})
		}
	}
}

// addFromSSHConfig adds the ssh-agent and the key files that the ssh configuration names.
func (k *keyring) addFromSSHConfig() {
	if k.sshConfigLoaded {
		return
	}

	k.sshConfigLoaded = true
	config, err := localstate.SSHResolver(k.call.Getenv).Resolve(k.call.Context(), signingHost, sshconfig.Flags{})
	if err != nil {
		cmdflags.Verbosef(k.call, "cannot look for keys in the ssh configuration: %v", err)
		return
	}

	if config.IdentityAgent != k.call.Getenv("SSH_AUTH_SOCK") {
		k.addSSHAgentKeys(config.IdentityAgent)
	}

	for _, file := range config.IdentityFiles {
		if config.IdentityFileSet && !slices.Contains(k.keyFiles, file) {
			k.keyFiles = append(k.keyFiles, file)
		}
	}
}

// signerFor returns the key that a source holds or names.
func (k *keyring) signerFor(source *Source) (ssh.Signer, error) {
	s, err := source.fileOrAgentSigner(k.agentKeys)
	needsAgent := err != nil && source.Fingerprint() != ""
	if !needsAgent || k.sshConfigLoaded {
		return s, err
	}
	k.addFromSSHConfig()
	return source.fileOrAgentSigner(k.agentKeys)
}

// usableKeys returns each key that can sign once.
func (k *keyring) usableKeys() ([]candidate, error) {
	k.unusableErrs, k.unusableFiles = nil, nil
	found := slices.Clone(k.agentKeys)
	for _, path := range k.keyFiles {
		if _, err := os.Stat(path); err != nil {
			continue
		}

		s, err := NewSource("", path).fileOrAgentSigner(k.agentKeys)
		switch {
		case err == nil:
			found = append(found, candidate{s, path})
		case errors.Is(err, fault.ErrReadInterrupted):
			return nil, err
		default:
			k.unusableErrs = append(k.unusableErrs, err)
			k.unusableFiles = append(k.unusableFiles, path)
		}
	}

	var distinct []candidate
	for _, c := range found {
		if findByFingerprint(distinct, ssh.FingerprintSHA256(c.signer.PublicKey())) == nil {
			distinct = append(distinct, c)
		}
	}

	return distinct, nil
}
