package sshconfig

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"os"
	"os/user"
	"path"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
)

// The % tokens that options accept, as listed under TOKENS in ssh_config(5).
const (
	tokensCommon = "%CdhijkLlnpru"
	// tokensProxy lists the tokens allowed in ProxyCommand and ProxyJump. ssh also accepts %k, which the
	// manual does not list.
	tokensProxy = "%hknpr"
)

// expander expands tokens and variables for one destination.
type expander struct {
	alias, hostName, remoteUser, hostKeyAlias string
	port                                      int
	lastJumpHost                              string // the last jump host, for %j
	localUser, home, localHost                string
	lookupEnv                                 func(name string) (value string, set bool) // returns the value of an environment variable
	// supportsJumpToken is true if this ssh supports %j, as OpenSSH does since 9.6.
	supportsJumpToken bool
}

func (e *expander) tokenValue(t byte) (string, bool) {
	switch t {
	case '%':
		return "%", true
	case 'C':
		return e.connectionHash(e.supportsJumpToken), true
	case 'd':
		return e.home, true
	case 'h':
		return e.hostName, true
	case 'i':
		return strconv.Itoa(os.Getuid()), true
	case 'j':
		return e.lastJumpHost, e.supportsJumpToken
	case 'k':
		if e.hostKeyAlias != "" {
			return e.hostKeyAlias, true
		}
		return e.alias, true
	case 'L':
		short, _, _ := strings.Cut(e.localHost, ".")
		return short, true
	case 'l':
		return e.localHost, true
	case 'n':
		return e.alias, true
	case 'p':
		return strconv.Itoa(e.port), true
	case 'r':
		return e.remoteUser, true
	case 'u':
		return e.localUser, true
	}

	return "", false
}

// connectionHash returns the value of %C.
func (e *expander) connectionHash(withJump bool) string {
	s := e.localHost + e.hostName + strconv.Itoa(e.port) + e.remoteUser
	if withJump {
		s += e.lastJumpHost
	}
	sum := sha1.Sum([]byte(s))
	return hex.EncodeToString(sum[:])
}

func expandError(s, format string, args ...any) error {
	return fault.New(fault.Failure, "ssh_config", "cannot expand %q: %s", s, fmt.Sprintf(format, args...))
}

// expandPath expands a file name: first a leading ~, and then tokens and ${VAR}. Substituted values are not
// expanded again.
func (e *expander) expandPath(s string) (string, error) {
	t, err := e.expandTilde(s)
	if err != nil {
		return "", err
	}
	return e.expand(t, tokensCommon, true)
}

// expandTilde expands ~ and ~user. As in ssh, ~ is the home directory of the account, even if
// HOME is different.
func (e *expander) expandTilde(s string) (string, error) {
	if !strings.HasPrefix(s, "~") {
		return s, nil
	}

	name, rest, _ := strings.Cut(s[1:], "/")
	home := e.home
	if name != "" {
		u, err := user.Lookup(name)
		if err != nil {
			return "", expandError(s, "there is no user %s", name)
		}
		home = u.HomeDir
	}

	return strings.TrimSuffix(home, "/") + "/" + strings.TrimLeft(rest, "/"), nil
}

// agentSocket converts an IdentityAgent value to a socket path, or to "" if there is no agent. An empty value and
// "SSH_AUTH_SOCK" both mean $SSH_AUTH_SOCK, and $VAR is read from the environment. Any other value is a path,
// whose tokens are replaced unless "expanded" says that ssh has already done so.
func (e *expander) agentSocket(s string, expanded bool) (string, error) {
	switch {
	case s == "" || s == "SSH_AUTH_SOCK":
		return e.getenv("SSH_AUTH_SOCK"), nil
	case isNone(s):
		return "", nil
	case strings.HasPrefix(s, "$") && !strings.HasPrefix(s, "${"):
		if !isValidEnvName(s[1:]) {
			return "", expandError(s, "%s is not a valid variable name", s[1:])
		}
		return e.getenv(s[1:]), nil
	case expanded:
		return s, nil
	}

	return e.expandPath(s)
}

func (e *expander) getenv(name string) string {
	v, _ := e.lookupEnv(name)
	return v
}

// isValidEnvName reports whether s is valid as the name of an environment variable.
func isValidEnvName(s string) bool {
	return strings.TrimLeftFunc(s, isEnvNameRune) == "" && s != "" && (s[0] < '0' || s[0] > '9')
}

func isEnvNameRune(r rune) bool {
	letter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
	digit := r >= '0' && r <= '9'
	return letter || digit || r == '_'
}

// expandProxyCommand expands the tokens in a ProxyCommand. A shell runs the result, so host and user names with shell
// metacharacters are rejected, as in OpenSSH 9.6 and later.
func (e *expander) expandProxyCommand(s string) (string, error) {
	for _, v := range []string{e.hostName, e.alias, e.remoteUser} {
		if isShellUnsafe(v) {
			return "", expandError(s, "%q contains shell metacharacters", v)
		}
	}
	return e.expand(s, tokensProxy, false)
}

// expand replaces the % tokens in s. "tokens" lists the allowed letters; any other letter is an error. If
// "variables" is true, ${VAR} is replaced too.
func (e *expander) expand(s, tokens string, variables bool) (string, error) {
	if !strings.ContainsAny(s, "%$") {
		return s, nil
	}

	var b strings.Builder
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == '%':
			if i++; i == len(s) {
				return "", expandError(s, "it ends with %%")
			}
			v, known := e.tokenValue(s[i])
			if !known && s[i] == 'j' {
				return "", expandError(s, "this ssh does not support %%j, which needs OpenSSH 9.6")
			}
			if !known || strings.IndexByte(tokens, s[i]) < 0 {
				return "", expandError(s, "the token %%%c is not supported here", s[i])
			}
			b.WriteString(v)
		case variables && strings.HasPrefix(s[i:], "${"):
			end := strings.IndexByte(s[i:], '}')
			if end < 0 {
				return "", expandError(s, "${ is not closed")
			}
			name := s[i+2 : i+end]
			v, set := e.lookupEnv(name)
			if !set {
				return "", expandError(s, "the variable %s is not set", name)
			}
			b.WriteString(v)
			i += end
		default:
			b.WriteByte(s[i])
		}
	}

	return b.String(), nil
}

// isShellUnsafe reports whether a shell or program could read s as an option, as several words or as
// shell syntax.
func isShellUnsafe(s string) bool {
	return strings.HasPrefix(s, "-") || strings.HasSuffix(s, `\`) ||
		strings.ContainsAny(s, "`\"'$;&<>|(){}\n\r\t \x00")
}

// lastJumpHost returns the last host in a ProxyJump.
func lastJumpHost(value string) string {
	if value == "" {
		return ""
	}
	last := value[strings.LastIndexByte(value, ',')+1:]
	d, err := ParseDestination(last)
	if err != nil {
		return last
	}
	return d.Host
}

// hostPort returns host:port, with brackets around an IPv6 address.
func hostPort(host string, port int) string {
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + strconv.Itoa(port)
}

// currentAccount returns the current user's name and home directory.
func currentAccount() (name, home string) {
	if u, err := user.Current(); err == nil {
		return u.Username, u.HomeDir
	}
	return os.Getenv("USER"), os.Getenv("HOME")
}

func localHost() string {
	h, err := os.Hostname()
	if err != nil {
		return "localhost"
	}
	return h
}

// homeFromKnownHosts extracts the home directory from ssh's default value for UserKnownHostsFile. This works even for
// accounts that are not in /etc/passwd, because ssh queries the system's name service.
func homeFromKnownHosts(userKnownHosts string) string {
	first, ok := strings.CutSuffix(userKnownHosts, "/known_hosts2")
	if !ok || len(first) < 2 {
		return ""
	}

	// The value is `HOME/.ssh/known_hosts HOME/.ssh/known_hosts2`. The second path is one character longer than the
	// first, so the first path's length follows from the total.
	half := (len(userKnownHosts) - 2) / 2
	home, ok := strings.CutSuffix(userKnownHosts[:half], "/.ssh/known_hosts")
	if !ok || !path.IsAbs(userKnownHosts) {
		return ""
	}
	if home == "" {
		return "/"
	}

	return home
}
