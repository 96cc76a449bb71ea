package wire

import "time"

// ConnState is what the mux tells a command about its SSH connection to a machine.
type ConnState struct {
	// Shared is true while another command has a stream on the connection, unless one is a bulk transfer that does not yield.
	Shared bool `json:"shared,omitempty"`
	// AbandonedAt is when the mux last closed an earlier connection only because it was silent.
	AbandonedAt time.Time `json:"abandoned_at,omitzero"`
}
