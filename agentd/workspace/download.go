package workspace

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/text/printable"
)

// ssh translates neither of these messages.
const (
	sshUnknownHost = "Host key verification failed"
	sshRefusedKey  = "Permission denied ("
)

// cloneWithFallbacks clones a repository to the new directory `to`. It takes objects from another checkout of the repository, and
// copies them, so that the new checkout does not depend on the other one.
func (g *gitRunner) cloneWithFallbacks(ctx context.Context, url, to string) error {
	g.setSSHBatchMode(ctx, filepath.Dir(to))
	sibling := g.manager.findAnyCheckoutOf(url)
	clone := func() (tail string, err error) {
		args := []string{"clone", "--quiet", "--origin", "origin"}
		if sibling != "" {
			args = append(args, "--reference-if-able", sibling, "--dissociate")
		}
		_, tail, err = g.run(ctx, filepath.Dir(to), append(args, "--", url, to)...)
		return tail, err
	}

	tail, err := clone()
	if err != nil && strings.Contains(tail, sshUnknownHost) && g.addToKnownHosts(ctx, url) {
		tail, err = clone()
	}
	mayBeSiblingsFault := err != nil && sibling != "" && sshAccessHint(url, tail) == ""
	if mayBeSiblingsFault && rmtree.Remove(to) == nil {
		sibling = "" // it may be damaged, or have been removed meanwhile
		tail, err = clone()
	}
	if err != nil {
		return wire.NewRefusal(wire.CodeWorkspaceFailed, "cannot clone %s: %v%s", url, err, formatTail(tail)).WithHint(sshAccessHint(url, tail))
	}

	return nil
}

// sshAccessHint returns a hint if git's output shows that ssh has not logged in, and otherwise "".
func sshAccessHint(url, tail string) string {
	switch {
	case strings.Contains(tail, sshUnknownHost):
		return "to see and confirm the server's host key, run: fleet exec -t -A MACHINE -- " + printable.ShellCommand("git", "ls-remote", url, "HEAD")
	case strings.Contains(tail, sshRefusedKey):
		return "with -A, git uses the keys in your ssh-agent; list them with ssh-add -l"
	}
	return ""
}

// setSSHBatchMode keeps ssh from trying empty passwords, unless the account may have chosen its own command for ssh. Without a
// terminal, that command cannot wait for an answer either.
func (g *gitRunner) setSSHBatchMode(ctx context.Context, dir string) {
	chosen, _ := g.output(ctx, dir, "config", "--get-regexp", `^(core\.sshcommand$|includeif\.)`) // it fails if nothing matches
	if chosen == "" && envValue(g.env, "GIT_SSH_COMMAND") == "" && envValue(g.env, "GIT_SSH") == "" {
		g.env = append(g.env, "GIT_SSH_COMMAND=ssh -oBatchMode=yes")
	}
}

// findAnyCheckoutOf returns the path of a workspace's checkout of a repository, or "".
func (m *Manager) findAnyCheckoutOf(url string) string {
	all, _ := m.List() // without the list, git downloads everything
	for _, w := range all {
		for _, p := range w.Repos {
			at := filepath.Join(w.Path, p.Dir)
			if stripURLUser(p.URL) == url && !w.Removing && mayExist(filepath.Join(at, ".git")) {
				return at
			}
		}
	}
	return ""
}

// addToKnownHosts adds the person's keys for a repository's server to the account's known_hosts, and reports whether it has done
// so. It adds nothing if the machine knows any key of that server.
func (g *gitRunner) addToKnownHosts(ctx context.Context, url string) bool {
	var host, lines string
	for _, k := range g.hostKeys {
		if k.URL == url {
			host = k.Host
			lines += k.Host + " " + k.Key + "\n"
		}
	}

	file := filepath.Join(g.manager.Account.Home, ".ssh", "known_hosts")
	if host == "" || g.mayKnowHost(ctx, file, host) || g.mayKnowHost(ctx, "/etc/ssh/ssh_known_hosts", host) {
		return false
	}

	os.Mkdir(filepath.Dir(file), 0o700) // after a failure, the next call fails too
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return false
	}

	_, err = f.WriteString("\n" + lines) // the last line may lack its end
	if errors.Join(err, f.Close()) != nil {
		return false
	}

	g.addNotef("copied the host key of %s from your known_hosts file to the machine", host)
	return true
}

func (g *gitRunner) mayKnowHost(ctx context.Context, file, host string) bool {
	if !mayExist(file) {
		return false
	}
	_, said, _ := run(ctx, command{argv: []string{"ssh-keygen", "-F", host, "-f", file}, env: g.env, timeout: g.readTimeout, wantStdout: true})
	return said != "" // a key, or the reason why ssh-keygen cannot tell
}

// initSubmodules clones the submodules of the checkout in dir, which will move to `at`. A failure is only a warning, because
// many repositories have submodules that not everybody can read or needs.
func (g *gitRunner) initSubmodules(ctx context.Context, url, dir, at string) {
	if !mayExist(filepath.Join(dir, ".gitmodules")) {
		return
	}
	if _, err := g.output(ctx, dir, "submodule", "--quiet", "update", "--init", "--recursive"); err != nil {
		g.addNotef("warning: submodules of %s are missing: %v\nto try again, run: fleet exec -t -A MACHINE -- %s", url, err,
			printable.ShellCommand("git", "-C", at, "submodule", "update", "--init", "--recursive"))
	}
}
