package workspace

import (
	"context"
	"net"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// repoKeysFromKnownHosts returns the host keys of the repositories' SSH servers from the user's known_hosts. The machine needs
// them because it may not know those servers, and nobody can answer ssh's prompt during the clone.
func repoKeysFromKnownHosts(ctx context.Context, home string, repos []wire.WorkspaceRepo) (keys []wire.RepoHostKey) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	for _, repo := range repos {
		host := knownHostsName(repo.URL)
		if host == "" {
			continue
		}

		found, err := exec.CommandContext(ctx, "ssh-keygen", "-F", host, "-f", filepath.Join(home, ".ssh", "known_hosts")).Output()
		if err != nil || strings.Contains(string(found), "@revoked") {
			continue
		}

		for line := range strings.Lines(string(found)) {
			words := strings.Fields(line)
			if len(words) >= 3 && !strings.ContainsAny(words[0], "#@") {
				keys = append(keys, wire.RepoHostKey{URL: repo.URL, Host: host, Key: words[1] + " " + words[2]})
			}
		}
	}

	return keys
}

// knownHostsName returns the name of a repository's server in known_hosts. It returns "" if the URL does not use SSH,
// or names localhost, which is a different host on the machine.
func knownHostsName(repo string) string {
	if !strings.Contains(repo, "://") {
		login, _, hasColon := strings.Cut(repo, ":")
		if !hasColon || strings.Contains(login, "/") {
			return ""
		}
		repo = "ssh://" + login
	}

	u, err := url.Parse(repo)
	if err != nil || !strings.Contains(u.Scheme, "ssh") {
		return ""
	}

	host := strings.ToLower(u.Hostname())
	switch {
	case host == "localhost" || net.ParseIP(host).IsLoopback():
		return ""
	case u.Port() == "" || u.Port() == "22":
		return host
	}

	return "[" + host + "]:" + u.Port()
}
