package agentclient

import (
	"testing"

	"fleet.example/fleet/core/client/compat"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRefusalOfAReleasedAgentSaysItIsTooOld(t *testing.T) {
	for _, c := range []struct {
		message string
		unknown compat.RefusalSuffix
		want    string
	}{
		{"a copy's op is send, receive or lane", compat.UnknownTreeOp, tooold.CodeAgent},
		{"op must be send, receive or lane", compat.UnknownTreeOp, tooold.CodeAgent},
		{"on_conflict is replace, merge-json or fail", compat.UnknownConflictMode, tooold.CodeAgent},
		{"no such path", compat.UnknownPath, tooold.CodeAgent},
		{"mode must be octal, for example 0644", compat.UnknownConflictMode, wire.CodeBadRequest},
	} {
		refused := ErrorFromDetail(wire.ErrorDetail{Code: wire.CodeBadRequest, Message: c.message})
		if got := fault.Of(explainIfTooOld(refused, c.unknown, "--in-place")).Code; got != c.want {
			t.Errorf("%s: got %s, want %s", c.message, got, c.want)
		}
	}
}
