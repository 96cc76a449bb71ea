package keyring

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/workstation/localstate"
)

// OpenLoginKey is Source.Open for a key that the command needs only once.
func OpenLoginKey(c *command.Call, flag, named string, known *localstate.Plane) (s ssh.Signer, done func(), err error) {
	return NewSource(flag, named).Open(c, known)
}

// findKeyByFingerprints returns a key with one of these fingerprints. It prefers the key of the last login.
func (k *keyring) findKeyByFingerprints(flag string, fingerprints []string, known *localstate.Plane) (ssh.Signer, error) {
	if known != nil && slices.Contains(fingerprints, known.Login().KeyFingerprint()) {
		fingerprints = append([]string{known.Login().KeyFingerprint()}, fingerprints...)
		k.keyFiles = append(k.keyFiles, known.Login().KeyFile())
	}

	for {
		all, err := k.usableKeys()
		if err != nil {
			return nil, err
		}

		for _, fingerprint := range fingerprints {
			if s := findByFingerprint(all, fingerprint); s != nil {
				return s, nil
			}
		}

		if k.sshConfigLoaded {
			return nil, k.notFoundError(flag, fingerprints)
		}
		k.addFromSSHConfig()
	}
}

// notFoundError names the file that has the wanted key and cannot sign, or else the wanted key.
func (k *keyring) notFoundError(flag string, fingerprints []string) error {
	for i, file := range k.unusableFiles {
		if slices.Contains(fingerprints, NewSource(flag, file).Fingerprint()) {
			return fault.New(fault.Usage, "no_key", "the key cannot sign: %v", k.unusableErrs[i]).WithHint("%s", fault.Of(k.unusableErrs[i]).Hint)
		}
	}
	wanted := strings.Join(slices.Compact(slices.Sorted(slices.Values(fingerprints))), " or ")
	f := fault.New(fault.Usage, "no_key", "cannot find the key %s in the ssh-agent or in ssh's default key files", wanted)
	if k.sshAgentErr != nil {
		return f.WithHint("cannot connect to the ssh-agent: %s; start the ssh-agent, or specify the key file with %s", k.sshAgentErr, flag)
	}
	return f.WithHint("load it with ssh-add, or specify its file with %s", flag)
}

// chooseDefault returns the key of the last login to the plane, or else the only key. The keys of the ssh configuration are
// candidates for the only key if there is no other, so that they do not make a clear choice ambiguous.
func (k *keyring) chooseDefault(flag string, known *localstate.Plane) (ssh.Signer, error) {
	remembered := ""
	if known != nil {
		remembered = known.Login().KeyFingerprint()
	}

	if known != nil && known.Login().KeyFile() != "" {
		s, err := k.signerFor(NewSource(flag, known.Login().KeyFile()))
		if errors.Is(err, fault.ErrReadInterrupted) {
			return nil, err
		}
		if err == nil && ssh.FingerprintSHA256(s.PublicKey()) == remembered {
			return s, nil
		}
	}

	all, err := k.usableKeys()
	if err != nil {
		return nil, err
	}

	if s := findByFingerprint(all, remembered); s != nil {
		return s, nil
	}

	if len(all) == 0 || remembered != "" {
		k.addFromSSHConfig()
		wider, err := k.usableKeys()
		if err != nil {
			return nil, err
		}
		if s := findByFingerprint(wider, remembered); s != nil {
			return s, nil
		}
		if len(all) == 0 {
			all = wider
		}
	}

	if len(all) == 0 {
		return nil, k.noKeyError(flag)
	}

	for _, err := range k.unusableErrs {
		cmdflags.Verbosef(k.call, "%v", err)
	}

	if len(all) == 1 {
		return all[0].signer, nil
	}

	var list []string
	for _, c := range all {
		list = append(list, fmt.Sprintf("%s %s (%s)", c.signer.PublicKey().Type(), ssh.FingerprintSHA256(c.signer.PublicKey()), c.origin))
	}

	return nil, fault.New(fault.Usage, "which_key", "found %d keys; choose one with %s", len(all), flag).WithHint("%s", strings.Join(list, "\n"))
}

// noKeyError explains that no key can sign. It suggests ssh-keygen only if there is no key file, because ssh-keygen offers to
// overwrite one.
func (k *keyring) noKeyError(flag string) error {
	if len(k.unusableErrs) > 0 {
		f := fault.New(fault.Usage, "no_key", "no SSH key can sign: %v", k.unusableErrs[0])
		hint := fleetssh.SSHAddHint(runtime.GOOS, k.unusableFiles...)
		if k.sshAgentErr != nil {
			return f.WithHint("cannot connect to the ssh-agent: %s; start it, and run %s", k.sshAgentErr, hint)
		}
		return f.WithHint("load your key into ssh-agent first: %s", hint)
	}

	if k.sshAgentErr != nil { // the agent may have a key, so ErrNoKey is not the cause
		return fault.New(fault.Usage, "no_key", "%s", ErrNoKey).
			WithHint("cannot connect to the ssh-agent: %s; start the ssh-agent, or specify a key file with %s", k.sshAgentErr, flag)
	}

	return fault.New(fault.Usage, "no_key", "%w", ErrNoKey).WithHint("create a key with ssh-keygen -t ed25519, or specify a key file with %s", flag)
}
