package sshconfig

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// Clients and muxes of all versions exchange this, and must compute the same digest of it.
func TestFormatKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"chain": Chain{}})
}
