// Package sshsetup keeps the files with which plain ssh reaches machines as NAME.SUFFIX: a host key for the proxy, its known_hosts,
// and one file of settings for each suffix.
//
// Invariants: only Include and Exclude change a user's file, and only by one line. The settings match no name that could leave the
// quotes of the ProxyCommand, and contain no text from a machine except valid names.
package sshsetup

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// AnyAccount is the user name that stands for the machine's own account. ssh always sends a name.
const AnyAccount = "fleet"

// anyMachineID matches the addresses in the inventory of fleet ls -o ansible.
const anyMachineID = "m_??????????????????????????"

// validSuffix has no dot, because *.fleet would also match *.acme.fleet.
var validSuffix = regexp.MustCompile(`^[a-z][a-z0-9-]{0,62}$`)

// Setup is the set of names with one suffix.
type Setup struct{ dir, suffix string }

// Open takes fleet's state directory. It reads and creates nothing.
func Open(state, suffix string) (Setup, error) {
	if !validSuffix.MatchString(suffix) {
		return Setup{}, fault.Usagef("--suffix must consist of lowercase letters, digits and hyphens")
	}
	return Setup{dir: dirIn(state), suffix: suffix}, nil
}

func dirIn(state string) string { return filepath.Join(state, "ssh") }

// Path returns the path of the settings.
func (s Setup) Path() string { return filepath.Join(s.dir, s.suffix+".conf") }

// Write stores the settings, and returns them. proxy is the ProxyCommand without its last argument. If plane is "", the names
// belong to the plane of the last login.
func (s Setup) Write(proxy []string, plane string) (settings string, err error) {
	if strings.ContainsAny(s.dir+strings.Join(proxy, "")+plane, "\"\\\n\r") || strings.ContainsAny(s.dir, "*?[$%") {
		return "", fault.Usagef("ssh cannot use the special characters in %q", printable.ShellCommand(append(proxy, s.dir)...))
	}
	if _, err := s.HostKey(); err != nil {
		return "", err
	}

	hosts := "*." + s.suffix
	if plane == "" {
		hosts += " " + anyMachineID
	}

	// %n keeps the capital letters that %h loses, and reaches a shell. AES-GCM costs less CPU time than the cipher that ssh prefers.
	settings = fmt.Sprintf(`%s
Host %s "!*'*"
    ProxyCommand %s -- '%%n'
    User %s
    HostKeyAlias %s
    UserKnownHostsFile "%s"
    StrictHostKeyChecking yes
    Ciphers aes128-gcm@openssh.com
`, header(plane), hosts, strings.ReplaceAll(printable.ShellCommand(proxy...), "%", "%%"),
		AnyAccount, sshconfig.OwnProxyKeyAlias, filepath.Join(s.dir, "known_hosts"))
	return settings, durable.WriteFile(s.Path(), []byte(settings), 0o600)
}

func header(plane string) string {
	if plane == "" {
		plane = "the plane of your last login"
	}
	return "# The machines of " + plane + "; see fleet help ssh-setup."
}

func (s Setup) includeLine() []byte { return []byte(`Include "` + s.Path() + `"`) }

// Include puts a line at the top of an SSH configuration, unless it is there. Further down, it would belong to a Host block.
func (s Setup) Include(config string) error {
	return edit(config, func(text []byte) []byte {
		if bytes.Contains(append([]byte("\n"), text...), append([]byte("\n"), s.includeLine()...)) {
			return text
		}
		return append(append(s.includeLine(), '\n'), text...)
	})
}

// Exclude removes the line of Include, and reports whether it was there.
func (s Setup) Exclude(config string) (wasIncluded bool, err error) {
	line := regexp.MustCompile(`(?m)^[ \t]*` + regexp.QuoteMeta(string(s.includeLine())) + `[ \t\r]*\n?`)
	err = edit(config, func(text []byte) []byte {
		wasIncluded = line.Match(text)
		return line.ReplaceAll(text, nil)
	})
	return wasIncluded, err
}

// edit changes a user's file, which may be missing. It keeps the file's mode, and a link to a repository of dotfiles.
func edit(path string, change func([]byte) []byte) error {
	mode := fs.FileMode(0o600)
	var old []byte
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		if path, err = filepath.EvalSymlinks(path); err != nil {
			return err
		}
		st, err := os.Stat(path)
		if err != nil || !st.Mode().IsRegular() {
			return errors.Join(err, fault.Usagef("%s is not a regular file", path))
		}
		mode = st.Mode().Perm()
		if old, err = os.ReadFile(path); err != nil {
			return err
		}
	}

	changed := change(old)
	if bytes.Equal(changed, old) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(path, changed, mode)
}

// HostKey returns the proxy's host key. It creates the key and its known_hosts if they are missing.
func (s Setup) HostKey() (ssh.Signer, error) {
	path := filepath.Join(s.dir, "host-key")
	seed, err := durable.ReadPrivate(path, ed25519.SeedSize)
	if errors.Is(err, fs.ErrNotExist) {
		seed = make([]byte, ed25519.SeedSize)
		rand.Read(seed)
		if err = errors.Join(os.MkdirAll(s.dir, 0o700), durable.WriteNewFile(path, seed, 0o600)); errors.Is(err, fs.ErrExist) {
			seed, err = durable.ReadPrivate(path, ed25519.SeedSize)
		}
	}
	if err != nil {
		return nil, err
	}
	if len(seed) != ed25519.SeedSize {
		return nil, fmt.Errorf("%s is damaged; delete it", path)
	}

	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed))
	if err != nil {
		return nil, err
	}

	line := sshconfig.OwnProxyKeyAlias + " " + string(ssh.MarshalAuthorizedKey(key.PublicKey()))
	return key, durable.WriteIfChanged(filepath.Join(s.dir, "known_hosts"), []byte(line), 0o600)
}
