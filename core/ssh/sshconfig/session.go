package sshconfig

import (
	"path"
	"strings"
)

// SessionOptions holds the options that apply to one command and not to its connection.
type SessionOptions struct {
	Env            map[string]string // the variables selected by SendEnv or defined by SetEnv
	SSHAgentSocket string            // the socket of the ssh-agent that can be forwarded, or ""
	ForwardAgent   bool              // ForwardAgent is on
}

// SessionOptions returns the session options from the configuration of a host.
func (r Resolver) SessionOptions(c *Config) SessionOptions {
	s := SessionOptions{Env: map[string]string{}, SSHAgentSocket: c.IdentityAgent}
	for _, pattern := range c.dump.values("sendenv") {
		// Skip a pattern that starts with a wildcard, because it could override HOME and PATH on the machine. Unlike
		// with ssh, sshd's AcceptEnv does not filter these variables.
		if strings.IndexAny(pattern, "*?") == 0 {
			continue
		}
		for _, kv := range r.environ() {
			k, v, _ := strings.Cut(kv, "=")
			if ok, _ := path.Match(pattern, k); ok && k != "" {
				s.Env[k] = v
			}
		}
	}

	for _, kv := range c.dump.values("setenv") {
		if k, v, ok := strings.Cut(kv, "="); ok && k != "" {
			s.Env[k] = v
		}
	}

	switch forward := c.dump.firstValue("forwardagent"); forward {
	case "", "no", "false":
	case "yes", "true":
		s.ForwardAgent = true
	default: // a path or $VARIABLE; if it cannot be expanded, nothing is forwarded
		s.SSHAgentSocket, _ = c.expander.agentSocket(forward, c.sshExpandsPaths)
		s.ForwardAgent = true
	}

	return s
}
