package localstate

import (
	"os"
	"path/filepath"

	"fleet.example/fleet/core/ssh/sshconfig"
)

// SSHResolver returns a resolver that gets host settings from the local OpenSSH client. Results are cached if
// a private directory is available.
func SSHResolver(getenv func(string) string) sshconfig.Resolver {
	r := sshconfig.Resolver{Getenv: getenv}
	r.TransportRules = func() ([]sshconfig.TransportRule, error) { return transportRules(DirsOf(getenv)) }
	dir, err := DirsOf(getenv).Cache()
	if err != nil {
		return r
	}

	dir = filepath.Join(dir, "ssh-config")
	if err := os.Mkdir(dir, 0o700); err != nil && !os.IsExist(err) {
		return r
	}

	r.Cache = sshconfig.NewCache(dir)
	return r
}
