package sshsetup

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/durable"
)

// includeLine has quotes only if the path needs them, because bash's completion does not follow a quoted Include.
func (s Setup) includeLine() string {
	if strings.ContainsAny(s.Path(), " \t'#=") {
		return s.quotedIncludeLine()
	}
	return "Include " + s.Path()
}

func (s Setup) quotedIncludeLine() string { return `Include "` + s.Path() + `"` }

// ownLines matches the lines that Include has written.
func (s Setup) ownLines() *regexp.Regexp {
	spellings := regexp.QuoteMeta(s.includeLine()) + "|" + regexp.QuoteMeta(s.quotedIncludeLine())
	return regexp.MustCompile(`(?m)^[ \t]*(?:` + spellings + `)[ \t\r]*$\n?`)
}

// AppliesIn reports whether ssh uses the settings when it reads this configuration.
func (s Setup) AppliesIn(ctx context.Context, resolver sshconfig.Resolver, config string) bool {
	got, err := resolver.Resolve(ctx, "0-any-machine."+s.suffix, sshconfig.Flags{ConfigFile: config})
	if err != nil {
		return false
	}

	launcher := strings.ReplaceAll(s.Read().launcher, "%%", "%")
	startsFleet := launcher != "" && strings.HasPrefix(got.ProxyCommand, launcher+" ")
	return startsFleet && got.User == AnyAccount && got.HostKeyAlias == sshconfig.OwnProxyKeyAlias
}

// Include makes an SSH configuration use the settings. Unless it does so already, Include puts a line at the top. Further down,
// that line would belong to a Host block.
func (s Setup) Include(ctx context.Context, resolver sshconfig.Resolver, config string) error {
	if s.AppliesIn(ctx, resolver, config) {
		edit(config, func(text []byte) []byte { // the settings work even if this fails
			return bytes.ReplaceAll(text, []byte(s.quotedIncludeLine()), []byte(s.includeLine()))
		})
		return nil
	}

	err := edit(config, func(text []byte) []byte {
		return append([]byte(s.includeLine()+"\n"), s.ownLines().ReplaceAll(text, nil)...)
	})
	if err != nil {
		return cannotChange(config, err).WithHint("add this line at the top of the file:\n%s", s.includeLine())
	}
	return nil
}

// Exclude removes the line of Include, and reports whether it was there.
func (s Setup) Exclude(config string) (wasIncluded bool, err error) {
	err = edit(config, func(text []byte) []byte {
		wasIncluded = s.ownLines().Match(text)
		return s.ownLines().ReplaceAll(text, nil)
	})
	if err != nil {
		return false, cannotChange(config, err).WithHint("remove this line from the file:\n%s", s.includeLine())
	}
	return wasIncluded, nil
}

// cannotChange leaves out the name of the temporary file.
func cannotChange(config string, err error) *fault.Error {
	if errno, is := errors.AsType[syscall.Errno](err); is {
		return fault.New(fault.Failure, fault.CodeFailure, "cannot change %s: %w", config, errno)
	}
	return fault.Of(err)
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

// ConfiguredUser returns the User that the SSH configuration sets for this host in particular. ssh does not send that user,
// because the settings come first. A User for all hosts does not count.
func (s Setup) ConfiguredUser(resolver sshconfig.Resolver, host string) sshconfig.UserSetting {
	ending := "." + s.suffix
	if !strings.HasSuffix(host, ending) { // a bare ID
		ending = host
	}
	return resolver.FindUserFor(host, sshconfig.UserSearch{PatternEnding: ending, ExtraFiles: s.Read().IncludedBy, Ignored: AnyAccount})
}
