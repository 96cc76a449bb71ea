//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// console is an account on a host at which a person types, without SSH.
type console struct {
	*world
	h       *lab.Host
	account string
	data    string // a shell glob that matches the data directory
}

// types runs a shell command, which must end with this exit code and print these words. In the command, $agentd is
// the path of the installed agentd.
func (c console) types(command string, exit int, words string) string {
	c.t.Helper()
	out := c.sh(c.h, c.account, "cd; agentd=$(echo "+c.data+"/current/agentd); { "+command+"; } 2>&1; echo exit $?")
	if !strings.HasSuffix(out, fmt.Sprintf("exit %d\n", exit)) || !strings.Contains(out, words) {
		c.t.Fatalf("%s: want exit %d and %q, got\n%s", command, exit, words, out)
	}
	return out
}

// gets writes a bundle, copies it to the host and verifies its SHA-256 there. If b is the zero value, the bundle
// contains the artifact built from this source tree.
func (c console) gets(name string, b signedBuild) {
	c.t.Helper()
	file, sum := filepath.Join(c.dir, name), ""
	c.with(b, func() { sum = c.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", file) })
	if err := c.h.Put(c.account, file, name, 0o644); err != nil {
		c.t.Fatal(err)
	}
	c.types("sha256sum "+name, 0, strings.Replace(sum, file, name, 1))
}

// asksToJoin starts fleet-join.sh. It returns the code, and a channel for the result of the script.
func (c console) asksToJoin(flags string) (string, <-chan error) {
	c.t.Helper()
	c.types("rm -f enroll.out", 0, "")
	done := make(chan error, 1)
	go func() { // this goroutine ends with the command, or with the test
		_, err := c.h.Exec(c.t.Context(), c.account, "sh", "-c", "cd; sh fleet-join.sh --jsonl "+flags+" >enroll.out 2>enroll.err")
		done <- err
	}()
	return c.enrollStatus(c.h, c.account, "waiting").Code, done
}

// joins enrolls the host with fleet-join.sh. It then stores the machine's address for orders (`agentd id --audience`)
// on the workstation, so that the test can send orders to the machine.
func (c console) joins(name, flags string) {
	c.t.Helper()
	c.gets("fleet-join.sh", signedBuild{})
	code, done := c.asksToJoin(flags)
	c.must("fleet", "approve", code, "--yes", "--name", name)
	if err := <-done; err != nil {
		c.t.Fatalf("unexpected error: %v, %s", err, c.sh(c.h, c.account, "cat ~/enroll.err"))
	}
	c.must("fleet", "host", "audience", name, strings.Fields(c.types("$agentd id --audience --data "+c.data, 0, "age1"))[0])
}

// orders runs a script as an order, which must end with this exit code.
func (c console) orders(name, script string, exit int, flags ...string) {
	c.t.Helper()
	args := append([]string{"order", "submit", name, "--wait"}, flags...)
	if r := c.run("fleet", append(args, "--", "sh", "-c", script+" >order.out 2>&1")...); r.exit != exit {
		c.t.Fatalf("%s: want exit %d, got %s\n%s", script, exit, r, c.sh(c.h, c.account, "cat ~/order.out; true"))
	}
}

// runsBuild checks that the symlink "current" points to the artifact b, and that agentd runs this artifact.
func (c console) runsBuild(b signedBuild) {
	c.t.Helper()
	c.types("readlink "+c.data+"/current", 0, b.id)
	c.types("$agentd status --json", 0, b.id)
}

// TestMachineWithoutSSH joins, updates and removes machines at their console and with orders.
func TestMachineWithoutSSH(t *testing.T) { // R3, R4, R7, R29, R34
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	dana := console{w, h, "dana", dataGlob}
	dana.joins("box", "")
	dana.types("$agentd logs -n 1 | wc -l", 0, "1\n")
	dana.types("chmod 0 "+dataGlob+"/signers; $agentd probe", 0, "signers_unreadable")
	dana.types("chmod 600 "+dataGlob+"/signers; $agentd probe --json", 0, `"probed": true`)
	dana.types("$agentd probe", 0, "readiness   ready") // ready, although the small home directory causes a warning
	dana.types("cat fleet-join.sh | $agentd update /dev/stdin", 0, "already runs")
	dana.types(`head -n 80 fleet-join.sh | sed 's/$/\r/' >crlf.sh; sh crlf.sh`, 9, "binary mode")
	dana.types("$agentd update enroll.out", 9, "is not a bundle")
	dana.types("head -c 1000000 fleet-join.sh >cut.sh; $agentd update cut.sh", 9, "incomplete")

	w.sys("tar", "-xzf", filepath.Join(bin, "artifacts", "fleet-agent-linux-"+runtime.GOARCH+".tar.gz"), "-C", w.dir, "agentd")
	if err := os.WriteFile(filepath.Join(w.dir, "broken"), []byte("#!/bin/sh\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	next := w.otherArtifact("900.0.0", filepath.Join(w.dir, "agentd"))
	dana.gets("next.sh", next)
	dana.gets("broken.sh", w.otherArtifact("901.0.0", filepath.Join(w.dir, "broken")))
	dana.types("$agentd update next.sh", 9, "not trusted") // the machine does not trust the key that signed next.sh yet

	// Other work defers an update and prevents an uninstall.
	w.must("fleet", "order", "submit", "box", "--id", "work", "--", "sh", "-c", "touch begun; until [ -e go ]; do sleep 0.05; done")
	w.nothing(h, "dana", "[ -e ~/begun ] || echo the order has not started")
	dana.types("sh next.sh", 8, "deferred while 1 session is running")
	dana.orders("box", "sh next.sh", 8)
	dana.orders("box", `"$FLEET_AGENTD" uninstall`, 9)
	dana.types("touch go", 0, "")
	w.must("fleet", "order", "wait", "work")

	// A newer bundle updates the agent, and keeps the signers of the machine.
	dana.types("ssh-keygen -q -t ed25519 -N '' -C colleague -f key && $agentd signers add --orders-only <key.pub", 0, "")
	dana.types("sh next.sh", 0, "updated to 900.0.0")
	dana.runsBuild(next)
	dana.types("$agentd signers ls", 0, "colleague")

	// An order that updates the agent survives the update, whether the new version works or fails.
	dana.orders("box", `"$FLEET_AGENTD" update broken.sh`, 1)
	dana.types("cat order.out", 0, "the machine was rolled back to the previous version")
	dana.runsBuild(next)
	dana.orders("box", `"$FLEET_AGENTD" update fleet-join.sh`, 0, "--alone")
	dana.types("readlink "+dataGlob+"/previous", 0, next.id)
	dana.types("ls "+dataGlob+"/versions | wc -l", 0, "2\n")

	// An update does not start an agent that a person stopped. It repairs an agent that is down.
	dana.types("$agentd stop && $agentd update next.sh", 9, "a user stopped it")
	dana.types("$agentd logs", 0, "agentd")
	dana.types("$agentd probe", 7, "not running")
	dana.types("rm "+dataGlob+"/latch && $agentd update next.sh", 0, "updated to 900.0.0")
	dana.runsBuild(next)

	// A newer bundle is an install, so it also enables a disabled service.
	const systemctl = "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user "
	dana.types("$agentd update fleet-join.sh && "+systemctl+"disable --now fleet-agent", 0, "")
	dana.types("sh next.sh && "+systemctl+"is-enabled fleet-agent", 0, "updated to 900.0.0")
	dana.runsBuild(next)

	// Running an older bundle leaves the installed version in place, even though the bundle does not know the key
	// that signed the installed version.
	dana.types("sh fleet-join.sh", 0, "the agent keeps version 900.0.0")
	dana.runsBuild(next)

	// If a workspace appears after an order has started an uninstall, the uninstall fails. The agent stays installed
	// and runs orders again.
	records := "d=$(echo " + dataGlob + ")/workspaces/.records; "
	dana.orders("box", records+`"$FLEET_AGENTD" uninstall && mkdir -p $d && echo {} | tee $d/task.json`, 0)
	dana.orders("box", records+"rm $d/task.json", 0)
	dana.types("$agentd logs", 0, "cannot uninstall the agent as an order requested: code=work_left")

	// A deleted machine can ask to join again at once. Its signers are replaced only if the request is approved.
	signers := dana.types("$agentd signers ls", 0, "colleague")
	w.must("fleet", "delete", "box")
	code, done := dana.asksToJoin("--signers key.pub")
	w.must("fleet", "deny", code)
	if err := <-done; err == nil {
		t.Error("a denied enrollment has succeeded")
	}
	dana.types("$agentd signers ls", 0, signers)
	dana.joins("box", "")
	dana.types("$agentd signers ls | grep colleague", 1, "")

	dana.orders("box", `"$FLEET_AGENTD" uninstall`, 0, "--alone")
	w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
	if reason := w.show("box").Lifecycle.Reason; reason == nil || *reason != wire.ReasonUninstall {
		t.Error("the plane cannot tell the uninstall from a shutdown:", w.must("fleet", "show", "box"))
	}
	w.nothing(h, "dana", "ls -d ~/.local/share/fleet-agent ~/.config/systemd/user/fleet* /run/user/*/fleet* /tmp/fleet-* 2>/dev/null; ps -u dana -o comm= | grep -e agentd -e fleet")

	// A system service can be uninstalled at the console. If a workspace exists, this needs --accept-lost-work.
	root := console{w, h, "root", "/var/lib/fleet-agent/root"}
	root.types("echo DefaultLimitNOFILE=1024:2048 >>/etc/systemd/system.conf; systemctl daemon-reload", 0, "")
	root.joins("system", "") // it gets the hard limits of the login, as it would over SSH
	root.types(`grep "open files" /proc/$(systemctl show -P MainPID fleet-agent@root)/limits | { read -r _ _ _ _ hard _
echo "$hard"; [ "$hard" -gt 2048 ] && [ "$hard" = "$(ulimit -Hn)" ]; }`, 0, "")
	root.types("d="+root.data+"/workspaces/.records; mkdir -p $d && echo {} >$d/task.json && $agentd uninstall", 9, "1 workspace is on the machine")
	root.types("$agentd uninstall --accept-lost-work", 0, "fleet delete "+w.show("system").ID)
	w.nothing(h, "root", "ls -d /var/lib/fleet-agent /etc/systemd/system/fleet* 2>/dev/null; ps -e -o comm= | grep agentd")

	// A data directory that a person chose with --data can contain other files, so the uninstall keeps the directory.
	own := console{w, h, "dana", "/home/dana/own"}
	own.types("mkdir -m 700 own && echo kept >own/notes", 0, "")
	// A join warns of a nearly full disk, but fails only if the agent does not fit.
	leaveFree := func(mib int) {
		w.sh(h, "root", fmt.Sprintf("mount -o remount,size=$(($(df -k --output=used /home/dana | tail -n 1) + %d))k /home/dana", mib<<10))
	}
	leaveFree(10)
	own.types("sh fleet-join.sh --data own", 1, "an install needs 96 MiB")
	leaveFree(90)
	own.joins("own", "--data own --service-manager plain")
	own.types("cat enroll.err", 0, "a later update may fail")
	leaveFree(500)
	own.orders("own", `"$FLEET_AGENTD" update next.sh`, 0)
	// A full disk prevents an update, but an uninstall still works.
	leaveFree(1)
	own.types("cat /dev/zero >filler; $agentd update fleet-join.sh", 1, "the disk is full")
	own.types("cat /dev/zero >>filler; $agentd uninstall && cat own/notes", 0, "kept")
	w.nothing(h, "dana", "ps -u dana -o comm= | grep agentd")
}
