package wire

import "time"

// SSHConnState is what the mux tells a command about its SSH connection to a machine.
type SSHConnState struct {
	// SharedWithOthers is true while another command has a stream on the connection, unless one is a bulk transfer that
	// does not yield.
	SharedWithOthers bool `json:"shared,omitempty"`
	// SilentConnAbandonedAt is when the mux last closed an earlier connection only because it was silent.
	SilentConnAbandonedAt time.Time `json:"abandoned_at,omitzero"`
}
