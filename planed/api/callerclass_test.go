package api

import (
	"context"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/gatetoken"
)

func TestUnauthenticatedCallersDoNotCountAsRefusedMachines(t *testing.T) { // R19
	a, rt := &API{}, &Route{Path: wire.PathCertificate, Caller: UngatedMachine}
	ctx, hangUp := context.WithCancel(t.Context())
	c := &call{r: httptest.NewRequestWithContext(ctx, "POST", rt.Path, nil)}
	open := a.classOf(rt, c)
	a.Gate = gatetoken.New("unread", "")
	if gated := a.classOf(rt, c); open != machineClass || gated != publicClass {
		t.Errorf("a request without a gate token has class %d on an open plane, and %d on a gated one", open, gated)
	}
	if mayHaveLostCheckIn(rt, c, errOverloaded) {
		t.Error("an abandoned body counts")
	}

	if c.isMachineClass = true; !mayHaveLostCheckIn(rt, c, errOverloaded) {
		t.Error("a full class does not count")
	}
	if hangUp(); mayHaveLostCheckIn(rt, c, errOverloaded) {
		t.Error("a caller that hung up counts")
	}
}
