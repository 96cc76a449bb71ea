package agentclient

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRefusalOfAReleasedAgentSaysItIsTooOld(t *testing.T) {
	for _, c := range []struct{ message, unknown, want string }{
		{"a copy's op is send, receive or lane", unknownTreeOp, CodeAgentTooOld},
		{"op must be send, receive or lane", unknownTreeOp, CodeAgentTooOld},
		{"on_conflict is replace, merge-json or fail", unknownConflict, CodeAgentTooOld},
		{"no such path", unknownPath, CodeAgentTooOld},
		{"mode must be octal, for example 0644", unknownConflict, wire.CodeBadRequest},
	} {
		refused := Refusal(wire.ErrorDetail{Code: wire.CodeBadRequest, Message: c.message})
		if got := fault.Of(orTooOld(refused, c.unknown, "--in-place")).Code; got != c.want {
			t.Errorf("%s: got %s, want %s", c.message, got, c.want)
		}
	}
}
