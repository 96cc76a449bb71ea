package team

import (
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/command"
)

func TestAllowAddsNoPlaneToProxyCommand(t *testing.T) { // R58
	got := clitest.PrintedWithPlane(func(c *command.Call) error {
		c.Notef("fleet ls")
		printLinkCommand(c, "db", "ProxyCommand fleet ls")
		return nil
	})
	if want := "fleet --plane A ls\ndb: ProxyCommand fleet ls\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
