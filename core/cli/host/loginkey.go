package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/textfile"
)

// candidate is an SSH key that is available for logging in.
type candidate struct {
	signer ssh.Signer
	from   string
}

// loginKey returns the key to log in with. In order of preference, that is the key in the file "named", the
// key from the last login, or the only available key. done() closes the connection to the ssh-agent. Hints
// name "flag" as the way to choose a key.
func (e *env) loginKey(flag, named string, known *operator.Plane) (s ssh.Signer, done func(), err error) {
	if st, err := os.Stat(named); err == nil && st.Mode().IsRegular() {
		if s, err := namedKey(named, nil); err == nil { // a key without a passphrase needs no ssh-agent
			return s, func() {}, nil
		}
	}
	held, done, agentErr := e.heldKeys()
	fail := func(err error) (ssh.Signer, func(), error) {
		done()
		return nil, nil, err
	}
	if err := e.call.Context().Err(); err != nil {
		return fail(err)
	}
	if named != "" {
		s, err := namedKey(named, held)
		if err != nil {
			return fail(err)
		}
		return s, done, nil
	}
	remembered := ""
	if known != nil {
		remembered = known.Key()
		if file := known.KeyFile(); file != "" {
			s, err := namedKey(file, held)
			if errors.Is(err, fault.ErrReadInterrupted) {
				return fail(err)
			}
			if err == nil && ssh.FingerprintSHA256(s.PublicKey()) == remembered {
				return s, done, nil
			}
		}
	}
	inFiles, err := e.keyFiles(held)
	if err != nil {
		return fail(err)
	}
	var all []candidate
	seen := map[string]bool{}
	for _, c := range append(held, inFiles...) {
		fp := ssh.FingerprintSHA256(c.signer.PublicKey())
		if fp == remembered {
			return c.signer, done, nil
		}
		if !seen[fp] {
			seen[fp] = true
			all = append(all, c)
		}
	}
	switch len(all) {
	case 1:
		return all[0].signer, done, nil
	case 0:
		f := fault.New(fault.Usage, "no_key", "no SSH key found in the ssh-agent or in ~/.ssh")
		if agentErr != nil {
			f = f.WithHint("cannot connect to the ssh-agent: %s; start the ssh-agent, or name a key file with %s", agentErr, flag)
		} else {
			f = f.WithHint("create a key with ssh-keygen -t ed25519, or name a key file with %s", flag)
		}
		return fail(f)
	}
	var list []string
	for _, c := range all {
		list = append(list, fmt.Sprintf("%s %s (%s)", c.signer.PublicKey().Type(), ssh.FingerprintSHA256(c.signer.PublicKey()), c.from))
	}
	return fail(fault.New(fault.Usage, "which_key", "found %d keys; choose one with %s", len(all), flag).WithHint("%s", strings.Join(list, "\n")))
}

// heldKeys returns the keys in the ssh-agent.
func (e *env) heldKeys() ([]candidate, func(), error) {
	sock := e.call.Getenv("SSH_AUTH_SOCK")
	if sock == "" {
		return nil, func() {}, nil
	}
	conn, err := net.DialTimeout("unix", sock, 5*time.Second)
	if err != nil {
		return nil, func() {}, err
	}
	stop := context.AfterFunc(e.call.Context(), func() { conn.Close() })
	signers, err := fleetssh.AgentKeys(conn, agent.NewClient(conn), 2*time.Minute) // allow time to touch a security key
	var out []candidate
	for _, s := range signers {
		if _, isCert := s.PublicKey().(*ssh.Certificate); !isCert {
			out = append(out, candidate{s, "ssh-agent"})
		}
	}
	return out, func() { stop(); conn.Close() }, err
}

// keyFiles loads ssh's default key files, and returns the keys that are usable without a passphrase.
func (e *env) keyFiles(held []candidate) ([]candidate, error) {
	home, err := os.UserHomeDir()
	if h := e.call.Getenv("HOME"); h != "" {
		home, err = h, nil
	}
	if err != nil {
		return nil, nil
	}
	var out []candidate
	for _, n := range []string{"id_rsa", "id_ecdsa", "id_ed25519"} {
		path := filepath.Join(home, ".ssh", n)
		if _, err := os.Stat(path); err != nil {
			continue
		}
		s, err := namedKey(path, held)
		switch {
		case err == nil:
			out = append(out, candidate{s, path})
		case errors.Is(err, fault.ErrReadInterrupted):
			return nil, err
		default:
			e.notef("%v", err)
		}
	}
	return out, nil
}

// namedKey reads a private key. If the file contains a public key or an encrypted private key, namedKey
// returns the matching key from the ssh-agent.
func namedKey(path string, held []candidate) (ssh.Signer, error) {
	b, err := textfile.ReadFile(path, maxSigners)
	if err != nil {
		return nil, fmt.Errorf("cannot read the key: %w", err)
	}
	inAgent := func(pub ssh.PublicKey) ssh.Signer {
		for _, c := range held {
			if pub != nil && ssh.FingerprintSHA256(c.signer.PublicKey()) == ssh.FingerprintSHA256(pub) {
				return c.signer
			}
		}
		return nil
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
		return nil, fault.New(fault.Failure, "key_encrypted", "%s is encrypted", path).WithHint("load this key into ssh-agent first: ssh-add %s", command.Quote(path))
	}
	if pub, _, _, _, perr := ssh.ParseAuthorizedKey(b); perr == nil {
		if s := inAgent(pub); s != nil {
			return s, nil
		}
		return nil, fault.New(fault.Failure, "key_not_in_agent", "the private key for %s is not in the ssh-agent", path)
	}
	return nil, fmt.Errorf("cannot read the key: %s: %w", path, err)
}
