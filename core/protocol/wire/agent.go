package wire

// Paths of the agent's socket API. Every request needs an API token. Without a
// valid one, every path returns the same 401 response (R31).
const (
	PathIdentity = "/v1/identity" // GET: Identity
	PathStatus   = "/v1/status"   // GET: AgentStatus
	// PathLogs returns the last lines of agentd's log. The query parameter n is the number of
	// lines. With follow=1, the answer continues with new lines. With after=TEXT, the answer starts
	// after the last occurrence of TEXT in the log.
	PathLogs        = "/v1/logs"
	PathStop        = "/v1/stop"    // POST StopRequest
	PathStart       = "/v1/start"   // removes the latch file that keeps the agent stopped
	PathUpdate      = "/v1/update"  // POST UpdateRequest
	PathRestart     = "/v1/restart" // agentd executes the installed version in place (execve), keeping its process ID
	PathDrain       = "/v1/drain"   // agentd starts no new sessions
	PathUndrain     = "/v1/undrain"
	PathProbe       = "/v1/probe"         // runs the probes now
	PathOrderPickup = "/v1/orders/pickup" // POST OrderPickupRequest
	PathOrderCancel = "/v1/orders/cancel" // POST OrderCancelNotice, answered with AgentStatus

	PathTokens = "/v1/tokens" // POST MintTokenRequest; served only on the agent's second socket, mint.sock
	PathReload = "/v1/reload" // reads the credential files again; served only on mint.sock
	// PathRefresh is PathReload without reconnecting to the plane. Older agents ignore the parameter.
	PathRefresh = PathReload + "?reconnect=false"
)

// HeaderLogsAfter is a response header for PathLogs. It confirms that the agent applied the "after" query
// parameter. Older agents ignore the parameter and omit the header.
const HeaderLogsAfter = "Fleet-After"

// CodeAuthFailed means that an SSH server has refused the login.
const CodeAuthFailed = "auth_failed"

// CodeHungUp means that an SSH server has closed every connection before the login, as OpenSSH does after a few refused ones
// (PerSourcePenalties).
const CodeHungUp = "hung_up"

// Error codes that the agent's socket API returns.
const (
	CodeDraining            = "draining"
	CodeSessionUnusable     = "session_unusable"
	CodeWorkspaceMissing    = "workspace_missing"
	CodeCannotTell          = "cannot_tell"
	CodeVersionNotInstalled = "no_version"  // an update names a version that is not installed
	CodeOrderAlone          = "order_alone" // no session can start while an exclusive order (Order.Alone) is running
)

// States of the machine's credential. The agent derives them from the plane's answers to its last
// check-ins.
// These are the values of AgentStatus.CredentialState and Identity.CredentialState.
const (
	CredentialOK           = "ok"
	CredentialUnproven     = "unproven"     // the plane has not accepted the credential yet
	CredentialBehind       = "behind"       // the plane has a newer generation of the credential
	CredentialRevoked      = "revoked"      // the machine was deleted
	CredentialUnauthorized = "unauthorized" // the plane does not recognize the credential
	CredentialMissing      = "missing"      // the machine has no credential
)

// SchemaIdentity is the schema of Identity.
const SchemaIdentity = "fleet.identity/v1"

// Identity answers GET /v1/identity. It names the machine on which the agent runs, and says when the plane
// last confirmed the machine record. fleet uses it to verify that it reached the right machine (R5).
type Identity struct {
	Schema               string           `json:"schema"`
	MachineID            string           `json:"machine"`    // the machine ID; empty if there is no credential
	OSAccount            string           `json:"account"`    // the OS account that agentd runs as
	UID                  int              `json:"uid"`        // the numeric ID of the agent's account
	Hostname             string           `json:"host"`       // the host name
	PlaneURL             string           `json:"plane"`      // the plane's URL
	CredentialState      string           `json:"credential"` // the state of the machine's credential
	CredentialGeneration int64            `json:"generation"` // the generation of the machine's credential
	ConfirmedRow         *ConfirmedRecord `json:"row"`        // null until a check-in has succeeded
	// OrderAudience is the value that an order must have in its "audience" field for this machine to accept it
	// (R37).
	OrderAudience string `json:"order_audience"`
	// OrderRecipientKey is the public key used to encrypt orders for this machine (R39). It is empty if the agent
	// is too old to support orders.
	OrderRecipientKey string `json:"order_recipient,omitempty"`
	// SigningKey is the public key with which the machine signs what it says (R37). If it is empty although
	// OrderRecipientKey is not, the agent signs nothing.
	SigningKey   string `json:"signing_key,omitempty"`
	AgentVersion string `json:"version"`         // the version of agentd
	Level        Level  `json:"level,omitempty"` // the agent's protocol level, which grows with new features
	// ForwardsToHosts means that PathForward accepts a target of the form HOST:PORT.
	ForwardsToHosts bool `json:"forwards_to_hosts,omitempty"`
}

// ConfirmedRecord identifies the machine's record, as confirmed by the plane in the last successful check-in.
type ConfirmedRecord struct {
	MachineID   string  `json:"machine"`      // the machine's ID
	ConfirmedAt Time    `json:"confirmed_at"` // when the plane last confirmed the record
	AgeS        float64 `json:"age_s"`        // the time since ConfirmedAt
	Fresh       bool    `json:"fresh"`        // AgeS is at most two check-in intervals plus 20 seconds
	// FirstCheckInPending is true while the agent's first check-in since its start is under way. Fresh then says nothing
	// about the plane.
	FirstCheckInPending bool `json:"first_check,omitempty"`
}

// SchemaAgent is the schema of AgentStatus, which `agentd status` and `agentd id` print.
const SchemaAgent = "fleet.agent/v1"

// AgentStatus answers GET /v1/status, and `agentd status --json` prints it.
type AgentStatus struct {
	Schema               string `json:"schema"`
	State                string `json:"state"`              // running | stopped | revoked | absent (no agentd process)
	StopLatched          bool   `json:"latched"`            // a person stopped the agent, and nobody has started it since
	Machine              string `json:"machine"`            // the machine ID; empty without a credential
	Version              string `json:"version"`            // the version of agentd
	ArtifactHash         string `json:"artifact,omitempty"` // content hash of the running version
	PID                  int    `json:"pid"`                // 0 if agentd is not running
	StartedAt            *Time  `json:"started_at"`         // when agentd started; null if it is not running
	PlaneURL             string `json:"plane"`              // the plane's URL
	CredentialState      string `json:"credential"`         // the state of the machine's credential
	CredentialGeneration int64  `json:"generation"`         // the generation of the machine's credential

	CredentialKind string `json:"credential_kind"` // how the machine authenticates to the plane
	CertExpiresAt  *Time  `json:"expires_at"`      // when the client certificate expires; null if there is none

	LastCheckIn *LastCheckIn `json:"last_check"` // null if agentd has sent no check-in since it started
	// PlaneTime is the present by the plane's clock. It is omitted until the plane has answered.
	PlaneTime *Time     `json:"plane_time,omitempty"`
	Blockers  []Blocker `json:"blockers"` // the problems and warnings that the agent has found
	Probed    bool      `json:"probed"`   // the probes have finished; until then, Blockers may be incomplete
	// FailedProbes names the probes that returned no result in the last run. Older agents omit it.
	FailedProbes []string `json:"failed_probes,omitempty"`

	// ActiveSessions counts the running sessions. Like the next three kinds of work, they can defer an update (R4).
	ActiveSessions int `json:"sessions"`
	ActiveForwards int `json:"forwards,omitempty"`   // the number of forwarded connections
	ActiveCopies   int `json:"copies,omitempty"`     // the number of copies, file reads and file writes in progress
	BusyWorkspaces int `json:"workspaces,omitempty"` // workspaces that are being created, prepared or removed

	Draining   bool   `json:"draining"`         // the agent starts no new sessions
	DataDir    string `json:"data_dir"`         // the agent's data directory
	SocketPath string `json:"socket"`           // the path of the agent's socket
	ListenAddr string `json:"listen,omitempty"` // address of the loopback port, if the agent serves one
}

// CodeProbeFailed is the code of the blocker that shows failed probes. It does not hold orders, because an order may be the
// only way to repair the probe.
const CodeProbeFailed = "probe_failed"

// RestartedSince reports whether s comes from another run of agentd than "before".
func (s *AgentStatus) RestartedSince(before *AgentStatus) bool {
	if s.PID != before.PID {
		return true
	}
	return s.StartedAt != nil && before.StartedAt != nil && !s.StartedAt.Equal(before.StartedAt.Time)
}

// LastCheckIn is the result of the agent's most recent check-in with the plane.
type LastCheckIn struct {
	At        Time    `json:"at"`              // when the check-in was sent
	AgeS      float64 `json:"age_s"`           // the time since At, unaffected by changes to the wall clock
	OK        bool    `json:"ok"`              // true if the check-in succeeded
	Error     string  `json:"error,omitempty"` // contains no secret
	URL       string  `json:"url,omitempty"`   // the URL that the check-in was sent to (the plane's main or mutual TLS address)
	NextInS   float64 `json:"next_in_s"`       // the time from At to the next check-in
	IntervalS float64 `json:"interval_s"`      // the interval at which the machine sends check-ins
	LastOKAt  *Time   `json:"ok_at"`           // when a check-in last succeeded; null if none has
}

// MintTokenRequest is the body of POST /v1/tokens, which creates an API token. The agent serves this path only on mint.sock.
type MintTokenRequest struct {
	OnlyWorkspace string       `json:"workspace,omitempty"`  // limits the token to a workspace
	LifetimeS     float64      `json:"lifetime_s,omitempty"` // 0 selects the agent's default
	LoginEnv      *SSHLoginEnv `json:"login,omitempty"`      // inherited by processes that are started with the token
	By            Actor        `json:"by,omitzero"`          // for the activity record
}

// MintTokenAnswer answers a MintTokenRequest.
type MintTokenAnswer struct {
	Token     string `json:"token"`
	ExpiresAt Time   `json:"expires_at"`
}

// StopRequest is the body of POST /v1/stop. With ReasonPerson, agentd creates the latch file, so that it stays
// stopped, and exits. With ReasonUpdate, ReasonRestart or ReasonUninstall, agentd only records the reason, and reports it
// later when the service manager stops the process.
type StopRequest struct {
	Reason string `json:"reason"`
}

// UpdateRequest is the body of POST /v1/update. The agent switches to another installed version. It rolls back
// if the new version cannot complete a check-in with the plane.
type UpdateRequest struct {
	ArtifactHash string `json:"artifact"` // content hash of the version
	// CheckInWithinS is how long the new version has to complete a check-in before the agent rolls back. 0 selects the
	// agent's default.
	CheckInWithinS float64 `json:"within_s,omitempty"`
	// AllowBesideSessions allows the update even while sessions run. fleet sets it for a rollback, and for --now.
	AllowBesideSessions bool `json:"beside_sessions,omitempty"`
}
