//go:build integration

package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// sshScenario is one use of the real ssh. Its outcome is the script's output and exit code, and its effect on the machine. That
// outcome must be the same with sshd and with fleet, over a link and over a relay. The table is in sshscenarios_linux_test.go.
type sshScenario struct {
	name string
	// script runs in an empty directory on the workstation, after sshPrelude.
	script string
	// effect runs on the machine afterwards, without SSH, in the account's home.
	effect string
	// want is a part of sshd's outcome. It shows that the scenario did its job, and did not merely fail alike everywhere.
	want string
	// meanwhile runs once every script has created the file "running" on the machine. It returns its undo.
	meanwhile func(*world, *lab.Host) (undo func())

	// exception names a deliberate difference, which the reference must list. wantOfFleet is then a part of fleet's outcome.
	exception, wantOfFleet string
}

// sshPrelude defines what the scripts use. $M is the machine, $HERE an address of the workstation, and $P1 and $P2 are ports
// that are free on both.
const sshPrelude = `exec 2>&1
ssh="ssh -F $CONFIG"; scp="scp -F $CONFIG"; sftp="sftp -F $CONFIG"; shared="$ssh -S $PWD/master"
await() { until eval "$1"; do sleep 0.05; done; }
share() { $shared -M -f -N -o ControlPersist=60 "$@" $M </dev/null >/dev/null 2>master.log; trap '$shared -q -O exit $M' EXIT; }
serve() { timeout 200 socat "$@" </dev/null >/dev/null 2>&1 & }
in_terminal() { script -qec "$1" /dev/null; }
`

// sshServer is one way in which ssh reaches an account.
type sshServer struct {
	*stage
	name, destination string
	nextPort          int
}

func TestPlainSSHBehavesAsSSHD(t *testing.T) { // R34, R60
	t.Parallel()
	needs(t, "socat", "script", "python3", "xauth")
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)

	h := w.host(lab.HostSpec{
		Accounts:   []lab.Account{{Name: "viasshd"}, {Name: "vialink"}, {Name: "viarelay"}},
		SSHDConfig: "AcceptEnv LANG LC_* OWN_*\nX11Forwarding yes\nPrintLastLog no\n",
	})
	w.sh(h, "root", "rm -rf /etc/motd /run/motd.dynamic /etc/update-motd.d; echo ::1 localhost >>/etc/hosts")
	w.check(h.EnableIPv6Loopback())
	w.install(h, "vialink", "vialink")
	w.install(h, "viarelay", "viarelay")
	w.must("fleet", "host", "unlink", "viarelay")
	w.startMuxIn(w.dir + "/run")

	config := w.saveScript("ssh_config", fmt.Sprintf(
		"BatchMode yes\nLogLevel ERROR\nKexAlgorithms curve25519-sha256\nHost viasshd\nHostName %s\nUser viasshd\nIdentityFile %s\nUserKnownHostsFile %s\n",
		h.Addr(), w.lab.KeyPath(), w.saveScript("known_hosts", h.KnownHosts()+"\n")))
	w.must("fleet", "ssh-setup", "--add-to", config)
	w.env = append(w.env, "CONFIG="+config, "HERE="+w.lab.PlaneAddr())

	var servers []*sshServer
	for i, destination := range []string{"viasshd", "vialink.fleet", "viarelay.fleet"} {
		account := strings.TrimSuffix(destination, ".fleet")
		s := &stage{world: w, host: h, agentAccount: account}
		servers = append(servers, &sshServer{stage: s, name: account, destination: destination, nextPort: 7000 + 1000*i})
	}

	for _, sc := range sshScenarios {
		t.Run(sc.name, func(t *testing.T) { sc.judge(t, servers, sc.playOnAll(t, servers)) })
	}
}

func (sc sshScenario) playOnAll(t *testing.T, servers []*sshServer) []string {
	outcomes := make([]string, len(servers))
	var scripts sync.WaitGroup
	for i, server := range servers {
		p := server.begin(t, sc.script)
		scripts.Go(func() {
			out, exit := p.finish()
			outcomes[i] = fmt.Sprintf("%sexit %d\n", out, exit)
		})
	}

	undo := func() {}
	if sc.meanwhile != nil {
		for _, server := range servers {
			server.as(t).awaitOnMachine("test -e running")
		}
		undo = sc.meanwhile(servers[0].as(t).world, servers[0].host)
	}
	scripts.Wait()
	undo()

	for i, server := range servers {
		outcomes[i] += server.as(t).onMachine("{ :; " + sc.effect + "\n} 2>&1; rm -rf ./*")
		outcomes[i] = server.withoutOwnNames(outcomes[i])
	}
	return outcomes
}

func (s *sshServer) begin(t *testing.T, script string) *process {
	s.nextPort += 2
	dir := fmt.Sprintf("%s/%d", s.dir, s.nextPort)
	at := s.as(t)
	at.check(os.Mkdir(dir, 0o700))

	variables := fmt.Sprintf("M=%s P1=%d P2=%d", s.destination, s.nextPort, s.nextPort+1)
	p := at.start("cd "+dir+"; "+variables+` exec sh -c "$1"`, sshPrelude+script)
	p.stdin.Close()
	return p
}

// withoutOwnNames replaces what differs between the servers by design.
func (s *sshServer) withoutOwnNames(outcome string) string {
	return strings.NewReplacer(s.destination, "NAME", s.name, "NAME", s.host.Addr(), "NAME",
		fmt.Sprint(s.nextPort), "P1", fmt.Sprint(s.nextPort+1), "P2", "\r", "").Replace(outcome)
}

func (sc sshScenario) judge(t *testing.T, servers []*sshServer, outcomes []string) {
	ofSSHD := outcomes[0]
	if sc.want == "" || !strings.Contains(ofSSHD, sc.want) {
		t.Errorf("sshd's outcome is\n%s\nwant %q in it", ofSSHD, sc.want)
	}

	for i, got := range outcomes[1:] {
		route := servers[i+1].name
		switch {
		case sc.exception == "" && got != ofSSHD:
			t.Errorf("%s: got\n%s\nwant, as with sshd:\n%s", route, got, ofSSHD)
		case sc.exception != "" && (got == ofSSHD || !strings.Contains(got, sc.wantOfFleet)):
			t.Errorf("%s: got\n%s\nwant %q in it, unlike with sshd", route, got, sc.wantOfFleet)
		}
	}
}

func TestReferenceListsDifferencesFromSSHD(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/ssh.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| Difference | With fleet |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")

	var listed, named []string
	for row := range strings.Lines(table) {
		listed = append(listed, strings.TrimSpace(strings.Split(row, "|")[1]))
	}
	for _, sc := range sshScenarios {
		if sc.exception != "" {
			named = append(named, sc.exception)
		}
	}

	slices.Sort(listed)
	slices.Sort(named)
	if named = slices.Compact(named); !slices.Equal(listed, named) {
		t.Errorf("the reference lists %q, want %q", listed, named)
	}
}
