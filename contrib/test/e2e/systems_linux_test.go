//go:build integration

package e2e

import (
	"context"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestHostWithoutSystemd installs on a host where busybox is process 1 and systemd is not
// installed.
func TestHostWithoutSystemd(t *testing.T) { // R29
	t.Parallel()
	needs(t, "busybox")
	w := newWorld(t)
	h := w.host(lab.HostSpec{NoSystemd: true, Accounts: []lab.Account{{Name: "dana", NoLinger: true}, {Name: "root"}}})
	said := w.must("fleet", append([]string{"test"}, w.dest(h, "dana")...)...)
	if !strings.Contains(said, "process 1 is busybox") {
		t.Errorf("want the name of process 1, got %s", said)
	}
	if doc := w.install(h, "dana", "box"); doc.Machine.Agent.ServiceManager != "plain" {
		t.Errorf("want the service manager plain, got %+v", doc.Machine.Agent)
	}
	if r := w.run("fleet", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}
	w.must("fleet", "update", "box")
	w.must("fleet", "uninstall", "box")
	w.nothing(h, "root", "ls -d "+dataGlob+" 2>/dev/null; pgrep -a 'agentd|supervise'")

	// No service manager can run a system service for dana on this host. `fleet test` and `fleet install`
	// report this with the same text.
	w.allowSudo(h)
	const words = "no service manager can run the agent in system scope: "
	before := w.sh(h, "root", "find /root /etc /run /var -xdev -path '*fleet-agent*'")
	test := w.run("fleet", append([]string{"test", "--scope", "system"}, w.dest(h, "dana")...)...)
	install := w.fails(9, words, w.installArgs(h, "dana", "box", "--scope", "system")...)
	_, why, _ := strings.Cut(test.out, words)
	why, _, _ = strings.Cut(why, "\n")
	if test.exit != 9 || why == "" || !strings.Contains(install.err, words+why) || !strings.Contains(install.err, "--scope user") {
		t.Errorf("want the same reason from both commands\nfleet test: %s\nfleet install: %s", test, install)
	}
	if after := w.sh(h, "root", "find /root /etc /run /var -xdev -path '*fleet-agent*'"); after != before {
		t.Errorf("a refused install left %s", after)
	}

	// Root needs no service manager.
	w.carry(h, "root")
	enrolling := w.enroll(h, "root")
	w.must("fleet", "approve", w.enrollStatus(h, "root", "waiting").Code, "--name", "board", "--yes")
	if err := <-enrolling.done; err != nil {
		t.Fatalf("unexpected error: %v, %v", err, w.sh(h, "root", "cat ~/enroll.err"))
	}
	if agent := w.show("board").Agent; agent.ServiceManager != "plain" || agent.Scope != "system" {
		t.Errorf("want the service manager plain in system scope, got %+v", agent)
	}
	w.sh(h, "root", "/var/lib/fleet-agent/root/current/agentd stop; /var/lib/fleet-agent/root/current/agentd start")
}

// TestHostWithoutIPv4 uses only IPv6, in both directions.
func TestHostWithoutIPv4(t *testing.T) {
	t.Parallel()
	w := newWorldAt(t, bin, func(ctx context.Context, l *lab.Lab) (string, error) { return l.PlaneAddr6(), l.StartIPv6(ctx) })
	h := w.host(lab.HostSpec{IPv6Only: true})
	key := []string{"-i", w.lab.KeyPath()}
	w.must("fleet", append([]string{"install", "dana@" + h.Addr(), "--name", "box", "--fingerprint", w.fingerprint(h)}, key...)...)
	if r := w.run("fleet", "exec", "box", "--", "sh", "-c", "echo $SSH_CONNECTION here"); r.out != "here\n" && !strings.HasSuffix(r.out, " here\n") {
		t.Errorf(`want the output "here", got %s`, r)
	}

	for _, dest := range []string{"dana@[" + h.Addr() + "]:22", "ssh://dana@[" + h.Addr() + "]"} {
		w.must("fleet", append([]string{"test", dest}, key...)...)
	}

	w.must("fleet", append([]string{"test", h.Addr(), "-o", "User=dana", "-o", "AddressFamily=inet6"}, key...)...)
	w.must("fleet", "uninstall", "box")
}
