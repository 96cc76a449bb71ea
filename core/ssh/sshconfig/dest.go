package sshconfig

import (
	"net/url"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
)

// Destination is a parsed HOST argument.
type Destination struct {
	Host string // an alias, a name, or an IPv4 or IPv6 address without brackets
	User string // "" if the person named none
	Port int    // 0 if the person named none
}

// ParseDestination parses `alias`, `[user@]host[:port]`, `[user@][v6]:port` or `ssh://[user@]host[:port]`. It
// rejects anything that ssh could read as an option. It also rejects shell metacharacters, because they could
// end up in a ProxyCommand.
func ParseDestination(s string) (Destination, error) {
	bad := func(why string) (Destination, error) {
		return Destination{}, fault.Usagef("%q is not an SSH destination: %s", s, why)
	}
	var d Destination

	rest := s
	if len(s) >= 6 && strings.EqualFold(s[:6], "ssh://") {
		rest = strings.TrimSuffix(s[6:], "/")
		if strings.ContainsAny(rest, "/?#") {
			return bad("malformed ssh:// URL")
		}

		if i := strings.LastIndexByte(rest, '@'); i >= 0 {
			// After the user and a semicolon, the URL can contain a host key fingerprint. Like
			// OpenSSH, fleet ignores the fingerprint.
			name, _, _ := strings.Cut(rest[:i], ";")
			if strings.Contains(name, ":") {
				return bad("it must not contain a password")
			}
			var err error
			if d.User, err = url.PathUnescape(name); err != nil || d.User == "" {
				return bad("malformed user in the ssh:// URL")
			}
			rest = rest[i+1:]
		}
	} else if user, host, found := strings.CutLast(s, "@"); found {
		d.User, rest = user, host
		if d.User == "" {
			return bad("the user before @ is empty")
		}
	}

	host, port, hasPort := rest, "", false
	switch {
	case strings.HasPrefix(rest, "["):
		end := strings.IndexByte(rest, ']')
		if end < 0 {
			return bad("missing closing bracket")
		}
		host = rest[1:end]
		if tail := rest[end+1:]; tail != "" {
			if port, hasPort = strings.CutPrefix(tail, ":"); !hasPort {
				return bad("only :port may follow the bracket")
			}
		}
	case strings.Count(rest, ":") == 1:
		host, port, hasPort = strings.Cut(rest, ":")
	}

	if hasPort {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n < 1 {
			return bad("the port is not a number from 1 to 65535")
		}
		d.Port = int(n)
	}

	d.Host = host
	control := func(r rune) bool { return r < ' ' || r == 0x7f }
	switch {
	case host == "":
		return bad("the host is empty")
	case strings.HasPrefix(host, "-") || strings.HasPrefix(d.User, "-"):
		return bad("it starts with a dash")
	case strings.ContainsFunc(host, control) || strings.ContainsFunc(d.User, control) || strings.Contains(host, " "):
		return bad("it contains whitespace or control characters")
	case strings.ContainsAny(host, "`\"'$\\;&<>|(){}[]"):
		return bad("it contains shell metacharacters")
	case strings.ContainsAny(d.User, "`\"';&<>|(){}") || strings.HasSuffix(d.User, `\`) || strings.Contains(d.User, " -"):
		return bad("the user name contains shell metacharacters")
	}

	return d, nil
}
