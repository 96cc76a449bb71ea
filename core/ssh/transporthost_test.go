package ssh

import (
	"context"
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// A transport's report about the target is shown with the target's name. It must not be
// treated like a report about a jump host.
func TestTransportReportAboutTargetIsShown(t *testing.T) {
	for _, reason := range []string{
		"Permission denied (publickey)",
		"Too many authentication failures",
		"administratively prohibited",
		"the proxy command ended: exit status 1",
	} {
		h, err := newTransportHost(&Route{
			Chain: &sshconfig.Chain{Target: &sshconfig.Config{User: "dana", HostName: "box", Port: 22, ProxyCommand: "nc box 22"}},
		})
		if err != nil {
			t.Fatal(err)
		}

		h.Lost(context.Background(), targetHopID, reason)
		f := fault.Of(h.explainDialError(context.Background(), errors.New("no stream")))
		if f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, reason) || !strings.Contains(f.Msg, "proxy command") {
			t.Errorf(`%s: explain: got exit %d, message %s; want exit fault.Unreachable, message containing %q and message containing "proxy command"`,
				reason, f.ExitStatus, f.Msg, reason)
		}
	}
}
