package agentclient

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRefusedClientDoesNotClaimThatSessionRuns(t *testing.T) {
	for cause, want := range map[error]string{
		fault.New(fault.Unreachable, "unreachable", "no route"):              "is still running",
		fault.New(fault.Refused, wire.CodeRelayEnded, "the key was removed"): "may have ended",
		fault.New(fault.NeedPerson, wire.CodeLoginRequired, "logged out"):    "may have ended",
	} {
		if hint := fault.Of(new(sessionFollower).connectionLostError("s_a", cause)).Hint; !strings.Contains(hint, want) {
			t.Errorf("%v: got %q, want %q", cause, hint, want)
		}
	}
}
