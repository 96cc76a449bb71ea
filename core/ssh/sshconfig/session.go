package sshconfig

import (
	"path"
	"strings"
)

// Session holds the options that apply to one command and not to its connection.
type Session struct {
	Env          map[string]string // the variables selected by SendEnv or defined by SetEnv
	AgentSocket  string            // the socket of the ssh-agent that can be forwarded, or ""
	ForwardAgent bool              // ForwardAgent is on
}

// Session returns the session options from the configuration of a host.
func (r Resolver) Session(c *Config) Session {
	s := Session{Env: map[string]string{}, AgentSocket: c.IdentityAgent}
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

	switch forward := c.dump.first("forwardagent"); forward {
	case "", "no", "false":
	case "yes", "true":
		s.ForwardAgent = true
	default: // a path or $VARIABLE; if it cannot be expanded, nothing is forwarded
		s.AgentSocket, _ = c.expander.agentSocket(forward, c.expandsPaths)
		s.ForwardAgent = true
	}

	return s
}
