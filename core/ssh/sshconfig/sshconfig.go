// Package sshconfig finds out how the user's OpenSSH would connect to a host. It runs
// `ssh -G`, so Match, Include and Match exec work exactly as in ssh, and expands the
// tokens that ssh -G prints unexpanded. It never writes the user's files, and knows
// nothing about connections.
//
// # Why answers can be cached
//
// Running ssh -G takes 8 ms, which is significant for a short command, so fleet caches the answers. A stale
// answer could select the wrong host or key, so an answer is cached only if fleet knows all of its inputs.
// The cache key is a digest of those inputs, recomputed on every lookup. If any input has changed, the lookup
// misses.
//
// The digest covers these inputs:
//
//   - the ssh program (path, device, inode, size, times), and the files and variables that its libraries
//     read, such as /etc/services and LC_ALL
//   - the account, its home directory, and the name of this workstation
//   - the arguments, and whether the files given with -i exist
//   - the content, owner and mode of every configuration file, or the fact that it is missing.
//     fleet finds the files by following each Include. If an Include contains a wildcard, the
//     digest covers all names in each directory that ssh searches.
//   - the value of every variable that a file or an argument refers to with a $
//
// Other inputs can change without fleet noticing: a Match exec program, the network (Match localnetwork,
// CanonicalizeHostname), another account's home directory, and a wrapper script named ssh. If an answer
// depends on one of these, fleet asks ssh every time. The working directory matters only for relative file
// names, which are made absolute first.
//
// fleet runs ssh -G with -vvv, so that ssh reports which files it reads. fleet compares this report
// with its own list of files (cacheInputs.describeTraceMismatch). The answer is cached only if ssh read exactly
// these files, looked for no other file, and ran no program. A Match exec does not prevent caching
// if its other criteria do not fit the host, because ssh then does not run the program. If a
// vendor's ssh uses other paths, fleet still works, but without the cache.
//
// A file can change while ssh runs. fleet therefore computes the digest again after ssh has run,
// and caches the answer only if the digest is still the same. If someone has changed a file and
// changed it back, the digest is the same, but the file has a new change time (ctime). fleet
// compares these times too. The clock of a file system can be coarse, so that two changes get the
// same time. An answer is therefore not cached if a file was changed in the last few seconds.
//
// Every answer is a file in a private directory. It is renamed into place and has a checksum, so
// several processes can write at once, and an incomplete file is ignored. Answers with SetEnv are
// not cached, because its values are often secrets.
package sshconfig

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"

	"fleet.example/fleet/core/fault"
)

// Resolver looks up the effective SSH configuration for a destination.
type Resolver struct {
	Getenv func(string) string
	// Cache stores the answers of ssh -G. If it is nil, no answers are stored.
	Cache *Cache
	// UserEnv supplies the environment and working directory when resolving on behalf of another process. If it
	// is nil, the Resolver uses those of the current process.
	UserEnv *UserEnv
	// Terminal is called before an ssh that may run Match exec programs. It is nil, or returns nil, if no user is watching.
	Terminal func() *MatchExecTerminal
	// TransportRules returns the rules that choose a transport for a Chain. The first match wins. It can be nil.
	TransportRules func() ([]TransportRule, error)
}

// errNoSSH means that ssh is needed to resolve the destination, but is not installed. It may be wrapped.
var errNoSSH = errors.New("no ssh program in PATH")

// errNoPasswdEntry means that ssh is installed but refuses to run. The Resolver treats it like errNoSSH.
var errNoPasswdEntry = errors.New("ssh refuses to run, because the user ID has no entry in /etc/passwd")

// noSSHError returns the error for a task that needs ssh. "why" is errNoSSH or errNoPasswdEntry.
func noSSHError(what string, why error) error {
	f := fault.New(fault.Failure, "no_ssh", "%s: %w", what, why)
	if errors.Is(why, errNoPasswdEntry) {
		return f.WithHint("add the user ID %d to /etc/passwd, or use user@host:port without -F, -J and -o", os.Getuid())
	}
	return f.WithHint("install the OpenSSH client, or give the destination as user@host:port")
}

// Resolve returns the configuration that ssh would use for the destination. Like ssh, it returns an error if a
// value cannot be expanded.
func (r Resolver) Resolve(ctx context.Context, dest string, f Flags) (*Config, error) {
	c, err := r.resolve(ctx, dest, f, false)
	if err != nil {
		return nil, err
	}
	return c, c.expandErr
}

// ResolveForDisplay is like Resolve, but its result is only for display. As with ssh -G, a value that cannot be
// expanded is left unchanged.
func (r Resolver) ResolveForDisplay(ctx context.Context, dest string, f Flags) (*Config, error) {
	return r.resolve(ctx, dest, f, true)
}

func (r Resolver) resolve(ctx context.Context, dest string, f Flags, show bool) (*Config, error) {
	d, err := ParseDestination(dest)
	if err != nil {
		return nil, err
	}

	f.Transport, f.TransportOptions = "", nil // ssh does not know these flags
	if f.Port == 0 {
		f.Port = d.Port
	}
	if f.User == "" {
		f.User = d.User
	}

	a, err := r.queryHost(ctx, d.Host, f, show)
	if errors.Is(err, errNoSSH) || errors.Is(err, errNoPasswdEntry) {
		return r.resolveWithoutSSH(d, f, err)
	}
	if err != nil {
		return nil, err
	}

	c, err := configFromResult(d.Host, a, r.lookupEnv)
	if err != nil {
		return nil, err
	}

	if err := r.makePathsAbsolute(c); err != nil {
		return nil, err
	}

	for _, id := range f.IdentityFiles {
		if path, err := c.expander.expandTilde(id); err == nil && !isNone(id) {
			if path, err = r.absPath(path); err == nil {
				_, err = os.Stat(path)
			}
			if errors.Is(err, fs.ErrNotExist) {
				c.MissingIdentities = append(c.MissingIdentities, id)
			}
		}
	}

	return c, nil
}

func isIPAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}
