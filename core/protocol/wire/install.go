package wire

// Schemas of `fleet install` and `fleet test`.
const (
	SchemaInstall = "fleet.install/v1"
	SchemaTest    = "fleet.test/v1"
)

// InstallResult is the result of `fleet install`, and of the commands that change an installation. A field
// is null if the command ended before the step that sets it.
type InstallResult struct {
	Schema          string           `json:"schema"`
	SSHHost         string           `json:"host"`            // the SSH destination as typed on the command line
	Machine         *Machine         `json:"machine"`         // the machine's record; null if the command did not get or need it
	HostKey         *HostKey         `json:"host_key"`        // the SSH server's key; null if the command did not report it
	JumpHosts       []JumpHost       `json:"jumps,omitempty"` // nearest first
	Artifact        *InstallArtifact `json:"artifact"`        // the agent's version; null if the command did not get or need it
	Steps           []InstallStep    `json:"steps"`           // the steps that ran, in order
	IdentityMatched IdentityMatches  `json:"matched"`
	// Changed is true if a completed step admitted or deleted the machine, or changed its files, credential, settings or
	// service. An install with --proxy always stores that setting, so it counts as a change.
	Changed bool `json:"changed"`
	// StopsAtLogout is set if the install could not enable the lingering that the agent needs.
	StopsAtLogout *Blocker `json:"stops_at_logout,omitempty"`
	// LoginBound is set if a logout stops the agent in spite of lingering.
	LoginBound *Blocker `json:"-"`
	// Error is set only when the command reports on several hosts and this one failed.
	Error *CLIErrorDetail `json:"error,omitempty"`
}

// IdentityMatches holds the results of the three comparisons that fleet makes before it gives access to a machine
// (R5). A field is false if its comparison failed or has not run.
type IdentityMatches struct {
	AccountAuthenticated bool `json:"account"`   // SSH has authenticated the account
	HostKeyMatchesPin    bool `json:"host_key"`  // the host key matches its pin
	PlaneRowConfirmed    bool `json:"plane_row"` // the plane confirmed that the agent belongs to the selected machine
}

// HostKey is the key of an SSH server, together with the known_hosts lines for that server.
type HostKey struct {
	Type               string           `json:"type"`        // such as ssh-ed25519
	Fingerprint        string           `json:"fingerprint"` // as ssh-keygen -l prints it
	KnownHostsEvidence []KnownHostsLine `json:"evidence"`    // the known_hosts lines that apply to the server
}

// KnownHostsLine is a line of a known_hosts file that applies to the host.
type KnownHostsLine struct {
	Kind                string `json:"kind"`               // known_hosts | cert-authority | known_hosts_other (the line has another key)
	File                string `json:"file"`               // the path of the known_hosts file
	Line                int    `json:"line"`               // counted from 1
	ExpectedFingerprint string `json:"expected,omitempty"` // the fingerprint of the key in the line; set only if Kind is known_hosts_other
}

// JumpHost is an SSH server that the connection to a machine goes through.
type JumpHost struct {
	Host    string   `json:"host"`     // user@host:port
	HostKey *HostKey `json:"host_key"` // the server's key; null if it presented none
	// KeyConfirmedBy says how the key was confirmed: "pinned", "prompt", "fingerprint", "known_hosts" or
	// "cert-authority". It is empty if the key was refused.
	KeyConfirmedBy string `json:"confirmed"`
}

// InstallArtifact is the artifact that is installed on a machine.
type InstallArtifact struct {
	Version string `json:"version"` // the agent's version
	SHA256  string `json:"sha256"`  // the content hash, which is the name of the version directory
	Sent    bool   `json:"sent"`    // fleet uploaded the artifact; false if the machine already had it
	// Plugins has the plugins of vendors in the artifact. A rollback omits them.
	Plugins []MachinePlugin `json:"plugins,omitempty"`
	// Note says why an install has kept the machine's agent, or has replaced it with an older one.
	Note string `json:"note,omitempty"`
}

// Values of InstallStep.Status.
const (
	StepOK      = "ok"
	StepSkipped = "skipped" // the step had nothing to do
	StepFailed  = "failed"
	StepWarn    = "warn" // the step works, but Detail names a limitation
)

// InstallStep is one step of an install or a test.
type InstallStep struct {
	Name       string `json:"name"`             // the step's name, such as connect or upload
	Status     string `json:"status"`           // the result; skipped means that the step had nothing to do
	DurationMS int64  `json:"ms"`               // the duration in milliseconds
	Detail     string `json:"detail,omitempty"` // more about the result, in words
	Remedy     string `json:"remedy,omitempty"` // what a person can do about it
}

// InstallTestResult is the result of `fleet test`, which checks whether an install would work.
type InstallTestResult struct {
	Schema        string        `json:"schema"`
	SSHHost       string        `json:"host"`            // the SSH destination as typed on the command line
	OK            bool          `json:"ok"`              // an install would work, though the host key may need to be confirmed first
	HostKey       *HostKey      `json:"host_key"`        // the SSH server's key; null if the test did not get that far
	JumpHosts     []JumpHost    `json:"jumps,omitempty"` // nearest first; if a jump host failed, the list ends with it
	HostKeyPinned bool          `json:"pinned"`          // the host key matches its pin
	Steps         []InstallStep `json:"steps"`           // the steps that ran, in order
}
