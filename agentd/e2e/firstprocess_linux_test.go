//go:build integration

package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
)

func TestAgentAsFirstProcessReapsOrphans(t *testing.T) {
	t.Parallel()
	container := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: os.Geteuid(), HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: os.Getegid(), HostID: os.Getegid(), Size: 1}}}
	probe := exec.Command("true")
	probe.SysProcAttr = container
	if err := probe.Run(); err != nil {
		t.Skip("cannot create a PID namespace:", err)
	}

	p, doc := fakeplane.Start(t)
	m := newMachine(t)
	m.install(doc)
	m.runAttr = container
	m.start()

	c := m.client()
	run := func(argv ...string) (output string, code int) {
		var out bytes.Buffer
		_, exit, err := c.RunSession(ctx(t), wire.SessionRequest{Argv: argv}, agentclient.Attachment{Stdout: &out})
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out.String()), exit.Code
	}

	// The helper becomes an orphan when its session host exits. A zombie still accepts signal 0.
	pids, _ := run("sh", "-c", "sleep 600 >/dev/null 2>&1 & echo $! $PPID")
	helper, host, _ := strings.Cut(pids, " ")
	isGone := func(pid string) func() bool {
		return func() bool {
			_, code := run("sh", "-c", "kill -0 "+pid)
			return code != 0
		}
	}
	m.waitFor("the session host's exit", isGone(host))
	run("sh", "-c", "kill "+helper)
	m.waitFor("the helper to be reaped", isGone(helper))

	if code := m.terminate(); code != 0 {
		t.Errorf("after SIGTERM: got exit code %d, want 0", code)
	}
	p.Await(t, "the last check-in", func(s seen) bool { return s.Body.Lifecycle.State == wire.ReportedStopping })
}
