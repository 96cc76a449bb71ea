package wire

// SSHLoginEnv holds the environment, the umask and the resource limits of a person's SSH connection to the
// machine. Sessions started over that connection inherit these values.
type SSHLoginEnv struct {
	Env    []Bytes         `json:"env"` // each entry has the form NAME=VALUE
	Umask  int             `json:"umask"`
	Limits []ResourceLimit `json:"limits,omitempty"`
}

// ResourceLimit is a resource limit, as reported by getrlimit(2). The "resource" field holds an RLIMIT constant,
// whose value depends on the machine's operating system.
type ResourceLimit struct {
	Resource int    `json:"resource"`
	Soft     uint64 `json:"soft"`
	Hard     uint64 `json:"hard"`
}

const (
	// PathSSHAgent is appended to a session's path. A GET request with UpgradeSSHAgent forwards the client's
	// ssh-agent to that session. The session does not have to exist yet.
	PathSSHAgent = "/ssh-agent"
	// UpgradeSSHAgent is the protocol after the HTTP Upgrade. agentd sends requests of the ssh-agent
	// protocol, one at a time, and the client answers each.
	UpgradeSSHAgent = "fleet-ssh-agent/1"
	// HeaderSSHAgent is a response header. It holds the session's SSH_AUTH_SOCK path, URL-escaped.
	HeaderSSHAgent = "Fleet-SSH-Agent"
)
