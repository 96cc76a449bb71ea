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

	// No service manager can run root's agent on this host. `fleet test` and `fleet install`
	// report this with the same text.
	const words = "no service manager can run the agent in system scope: "
	before := w.sh(h, "root", "find /root /etc /run /var -xdev -path '*fleet-agent*'")
	test := w.run("fleet", append([]string{"test"}, w.dest(h, "root")...)...)
	install := w.fails(9, words, w.installArgs(h, "root", "box")...)
	_, why, _ := strings.Cut(test.out, words)
	why, _, _ = strings.Cut(why, "\n")
	if test.exit != 9 || why == "" || !strings.Contains(install.err, words+why) || !strings.Contains(install.err, "--scope user") {
		t.Errorf("want the same reason from both commands\nfleet test: %s\nfleet install: %s", test, install)
	}
	if after := w.sh(h, "root", "find /root /etc /run /var -xdev -path '*fleet-agent*'"); after != before {
		t.Errorf("a refused install left %s", after)
	}

	// `agentd enroll` refuses before it asks for an approval.
	w.carry(h, "root")
	out := w.sh(h, "root", "cd && timeout 60 bundle/agentd enroll --plane "+w.url+" --ca-pin "+w.pin+" --artifact-signers signers 2>&1; echo exit $?")
	if !strings.Contains(out, words) || !strings.Contains(out, "agentd enroll as an account other than root") || !strings.Contains(out, "exit 9") ||
		strings.Contains(out, "--scope") || strings.Contains(out, "fleet approve") {
		t.Errorf("want a refusal without a code, and a hint that works, got %s", out)
	}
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
