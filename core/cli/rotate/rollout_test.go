package rotate_test

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLeaveSkipsStragglerOfRunningRotation(t *testing.T) { // R26
	p := inprocess.NewPlane(t)
	out, errOut, exit := p.Run("rotate", "url", "--leave", "web-1", wire.PathEnroll, "--json")
	if exit != 0 || !slices.ContainsFunc(p.Asked, func(s string) bool { return strings.HasPrefix(s, "rotation "+wire.RotationLeave) }) {
		t.Fatalf("leaving a straggler: got exit %v, stdout %q, stderr %q, Asked %v; want exit 0 and a leave request", exit, out, errOut, p.Asked)
	}
}
