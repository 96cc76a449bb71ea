package wire

// SchemaMux is the schema of MuxStatus.
const SchemaMux = "fleet.mux/v1"

// MuxStatus describes the mux: the process that keeps a person's SSH connections open for
// all commands. The fields from PID to RunningSince are left out if the mux is not running.
type MuxStatus struct {
	Schema       string          `json:"schema"`
	Running      bool            `json:"running"`           // true if the mux is running
	PID          int             `json:"pid,omitempty"`     // the mux's process ID; absent if it is not running
	Version      string          `json:"version,omitempty"` // the mux's version; absent if it is not running
	SocketPath   string          `json:"socket,omitempty"`  // the path of the mux's socket
	RunningSince *Time           `json:"since,omitempty"`   // when the mux started; absent if it is not running
	ForScripts   bool            `json:"script,omitempty"`  // the process is the mux of a script
	Connections  []MuxConnection `json:"connections"`       // the shared SSH connections
}

// Values of MuxConnection.State.
const (
	MuxConnected    = "connected"
	MuxReconnecting = "reconnecting" // the mux is dialing
	MuxDown         = "down"         // the connection ended, or dialing failed; the next command dials again
)

// MuxConnection is one SSH connection.
type MuxConnection struct {
	TypedHost           string           `json:"host"`                 // the SSH destination as the person typed it
	ResolvedDestination string           `json:"destination"`          // user@host:port; empty until the host is resolved
	State               string           `json:"state"`                // whether the connection is up
	StateSince          Time             `json:"since"`                // when the connection's current state began
	Clients             int              `json:"clients"`              // the number of clients that use the connection
	MachineIDs          []string         `json:"machines"`             // IDs of the machines that the connection reaches
	Error               string           `json:"error,omitempty"`      // why the connection is down, if there is a known reason
	AgentUpdates        []MuxAgentUpdate `json:"updates,omitempty"`    // automatic updates of the machines on this connection
	ScriptMuxPID        int              `json:"script_pid,omitempty"` // the process that holds the connection, if it is the mux of a script
}

// Values of MuxAgentUpdate.State.
const (
	UpdateAvailable = "available" // a newer version exists, but fleet does not install it automatically
	UpdateDeferred  = "deferred"  // sessions, forwards or copies must end first
	UpdateRunning   = "running"
	UpdateDone      = "done"
	UpdateExcluded  = "held"    // this version failed on the machine before, or was rolled back, so it is not installed automatically
	UpdateSkipped   = "skipped" // this computer cannot make an artifact with the machine's plugins
	UpdateFailed    = "failed"
)

// MuxAgentUpdate is an automatic update of a machine (R4).
type MuxAgentUpdate struct {
	MachineID      string `json:"machine"`          // the machine ID
	State          string `json:"state"`            // how far the update has come
	FromVersion    string `json:"from"`             // the version before the update
	ToVersion      string `json:"to,omitempty"`     // the newer version
	Detail         string `json:"detail,omitempty"` // more about the state, in words
	StateChangedAt Time   `json:"at"`               // when the update's current state began
}
