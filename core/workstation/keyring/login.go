package keyring

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/cmdflags"
	"fleet.example/fleet/core/workstation/operator"
)

// Login returns the key to log in with. In order of preference, that is the key in the file "named", the
// key from the last login, or the only available key. done() closes the connections to ssh-agents. Hints
// name "flag" as the way to choose a key.
func Login(c *command.Call, flag, named string, known *operator.Plane) (s ssh.Signer, done func(), err error) {
	if command.IsContent(named) { // flags never get here
		return nil, nil, command.ContentError("FLEET_SIGN_KEY")
	}
	if st, err := os.Stat(named); err == nil && st.Mode().IsRegular() {
		if s, err := namedKey(named, nil); err == nil { // a key without a passphrase needs no ssh-agent
			return s, func() {}, nil
		}
	}
	keys := openKeyring(c)
	if named != "" {
		s, err = keys.named(named)
	} else {
		s, err = keys.choose(flag, known)
	}
	if interrupted := c.Context().Err(); interrupted != nil {
		err = interrupted
	}
	if err != nil {
		keys.close()
		return nil, nil, err
	}
	return s, keys.close, nil
}

// choose returns the key of the last login to the plane, or else the only key. The keys of the ssh configuration are
// candidates for the only key if there is no other, so that they do not make a clear choice ambiguous.
func (k *keyring) choose(flag string, known *operator.Plane) (ssh.Signer, error) {
	remembered := ""
	if known != nil {
		remembered = known.Login().Key()
	}
	if known != nil && known.Login().KeyFile() != "" {
		s, err := k.named(known.Login().KeyFile())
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
		return fault.New(fault.Usage, "no_key", "%s", ErrNoKey).WithHint("cannot connect to the ssh-agent: %s; start the ssh-agent, or name a key file with %s", k.agentErr, flag)
	}
	return fault.New(fault.Usage, "no_key", "%w", ErrNoKey).WithHint("create a key with ssh-keygen -t ed25519, or name a key file with %s", flag)
}

// namedKey reads a private key. If the file contains a public key or an encrypted private key, namedKey
// returns the matching key from the ssh-agent.
func namedKey(path string, held []candidate) (ssh.Signer, error) {
	b, err := textfile.ReadFile(path, MaxFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the key: %w", err)
	}
	inAgent := func(pub ssh.PublicKey) ssh.Signer {
		if pub == nil {
			return nil
		}
		return withFingerprint(held, ssh.FingerprintSHA256(pub))
	}
	s, err := fleetssh.ParsePrivateKey(b)
	if err == nil {
		return s, nil
	}
	var needs *ssh.PassphraseMissingError
	if errors.As(err, &needs) {
		if s := inAgent(needs.PublicKey); s != nil {
			return s, nil
		}
		return nil, fault.New(fault.Failure, "key_encrypted", "%s is encrypted", path).WithHint("load this key into ssh-agent first: %s", fleetssh.AddCommand(runtime.GOOS, path))
	}
	if pub, _, _, _, perr := ssh.ParseAuthorizedKey(b); perr == nil {
		if s := inAgent(pub); s != nil {
			return s, nil
		}
		return nil, fault.New(fault.Failure, "key_not_in_agent", "the private key for %s is not in the ssh-agent", path)
	}
	return nil, fmt.Errorf("cannot read the key: %s: %w", path, err)
}
