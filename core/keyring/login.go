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

// Login is Source.Open for a key that the command needs only once.
func Login(c *command.Call, flag, named string, known *localstate.Plane) (s ssh.Signer, done func(), err error) {
	return NewSource(flag, named).Open(c, known)
}

// find returns a key with one of these fingerprints. It prefers the key of the last login.
func (k *keyring) find(flag string, fingerprints []string, known *localstate.Plane) (ssh.Signer, error) {
	if known != nil && slices.Contains(fingerprints, known.Login().Key()) {
		fingerprints = append([]string{known.Login().Key()}, fingerprints...)
		k.files = append(k.files, known.Login().KeyFile())
	}

	for {
		all, err := k.usable()
		if err != nil {
			return nil, err
		}

		for _, fingerprint := range fingerprints {
			if s := withFingerprint(all, fingerprint); s != nil {
				return s, nil
			}
		}

		if k.configured {
			return nil, k.notFound(flag, fingerprints)
		}
		k.addConfigured()
	}
}

// notFound names the file that has the wanted key and cannot sign, or else the wanted key.
func (k *keyring) notFound(flag string, fingerprints []string) error {
	for i, file := range k.unusableFiles {
		if slices.Contains(fingerprints, NewSource(flag, file).Fingerprint()) {
			return fault.New(fault.Usage, "no_key", "the key cannot sign: %v", k.unusable[i]).WithHint("%s", fault.Of(k.unusable[i]).Hint)
		}
	}
	wanted := strings.Join(slices.Compact(slices.Sorted(slices.Values(fingerprints))), " or ")
	f := fault.New(fault.Usage, "no_key", "cannot find the key %s in the ssh-agent or in ssh's default key files", wanted)
	if k.agentErr != nil {
		return f.WithHint("cannot connect to the ssh-agent: %s; start the ssh-agent, or specify the key file with %s", k.agentErr, flag)
	}
	return f.WithHint("load it with ssh-add, or specify its file with %s", flag)
}

// choose returns the key of the last login to the plane, or else the only key. The keys of the ssh configuration are
// candidates for the only key if there is no other, so that they do not make a clear choice ambiguous.
func (k *keyring) choose(flag string, known *localstate.Plane) (ssh.Signer, error) {
	remembered := ""
	if known != nil {
		remembered = known.Login().Key()
	}

	if known != nil && known.Login().KeyFile() != "" {
		s, err := k.named(NewSource(flag, known.Login().KeyFile()))
		if errors.Is(err, fault.ErrReadInterrupted) {
			return nil, err
		}
		if err == nil && ssh.FingerprintSHA256(s.PublicKey()) == remembered {
			return s, nil
		}
	}

	all, err := k.usable()
	if err != nil {
		return nil, err
	}

	if s := withFingerprint(all, remembered); s != nil {
		return s, nil
	}

	if len(all) == 0 || remembered != "" {
		k.addConfigured()
		wider, err := k.usable()
		if err != nil {
			return nil, err
		}
		if s := withFingerprint(wider, remembered); s != nil {
			return s, nil
		}
		if len(all) == 0 {
			all = wider
		}
	}

	if len(all) == 0 {
		return nil, k.noKey(flag)
	}

	for _, err := range k.unusable {
		cmdflags.Verbosef(k.call, "%v", err)
	}

	if len(all) == 1 {
		return all[0].signer, nil
	}

	var list []string
	for _, c := range all {
		list = append(list, fmt.Sprintf("%s %s (%s)", c.signer.PublicKey().Type(), ssh.FingerprintSHA256(c.signer.PublicKey()), c.from))
	}

	return nil, fault.New(fault.Usage, "which_key", "found %d keys; choose one with %s", len(all), flag).WithHint("%s", strings.Join(list, "\n"))
}

// noKey explains that no key can sign. It suggests ssh-keygen only if there is no key file, because ssh-keygen offers to
// overwrite one.
func (k *keyring) noKey(flag string) error {
	if len(k.unusable) > 0 {
		f := fault.New(fault.Usage, "no_key", "no SSH key can sign: %v", k.unusable[0])
		hint := fleetssh.AddCommand(runtime.GOOS, k.unusableFiles...)
		if k.agentErr != nil {
			return f.WithHint("cannot connect to the ssh-agent: %s; start it, and run %s", k.agentErr, hint)
		}
		return f.WithHint("load your key into ssh-agent first: %s", hint)
	}

	if k.agentErr != nil { // the agent may have a key, so ErrNoKey is not the cause
		return fault.New(fault.Usage, "no_key", "%s", ErrNoKey).
			WithHint("cannot connect to the ssh-agent: %s; start the ssh-agent, or specify a key file with %s", k.agentErr, flag)
	}

	return fault.New(fault.Usage, "no_key", "%w", ErrNoKey).WithHint("create a key with ssh-keygen -t ed25519, or specify a key file with %s", flag)
}
