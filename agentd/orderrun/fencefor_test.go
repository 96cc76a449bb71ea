package orderrun

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyLimitedKeyIsFenced(t *testing.T) { // R37, R52
	if got := FetchFenceFor(wire.Signer{}, "/data"); got != nil {
		t.Errorf("full key: got %v", got)
	}
	limited := wire.Signer{Limits: &wire.SignerLimits{FetchDirs: []string{"/var/log"}}}
	got := FetchFenceFor(limited, "/data")
	if got == nil || !slices.Equal(got.AllowedBelow, limited.Limits.FetchDirs) || !slices.Equal(got.ExceptDirs, []string{"/data"}) {
		t.Errorf("limited key: got %v", got)
	}
}
