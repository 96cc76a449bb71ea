package agent

import (
	"context"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
)

func TestRollbackIsRetriedOnlyIfItCertainlyDidNotSwitch(t *testing.T) {
	begun := &wire.InstallResult{Artifact: &wire.InstallArtifact{}}
	dropped := fault.New(fault.Unreachable, "unreachable", "the connection dropped").WithHint("run this again")
	for _, c := range []struct {
		name     string
		doc      *wire.InstallResult
		err      error
		isUnsafe bool
	}{
		{"success", begun, nil, false},
		{"unreachable", &wire.InstallResult{}, dropped, false},
		{"interrupted early", &wire.InstallResult{}, context.Canceled, false},
		{"refused by the agent", begun, fault.New(fault.Refused, wire.CodeConflict, "busy"), false},
		{"undone", begun, fault.New(fault.Failure, "rolled_back", "no check-in"), false},
		{"link dropped", begun, dropped, true},
		{"interrupted", begun, context.Canceled, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := warnAgainstSecondRollback("web", fanout.Outcome{JSONDocument: c.doc}, c.err)
			if got.UnsafeToRepeat != c.isUnsafe || fault.CodeOf(err) != fault.CodeOf(c.err) {
				t.Errorf("got UnsafeToRepeat %t and %v, want %t and %v", got.UnsafeToRepeat, err, c.isUnsafe, c.err)
			}
			if f := fault.Of(err); c.isUnsafe && (strings.Contains(f.Hint, "again") || !strings.HasSuffix(f.Hint, "fleet show web")) {
				t.Errorf("got the hint %q, want only fleet show", f.Hint)
			}
		})
	}
}
