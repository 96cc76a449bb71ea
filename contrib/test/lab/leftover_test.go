//go:build integration && linux

package lab_test

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

func itoa(n int) string { return strconv.Itoa(n) }

// traces lists what is left of a lab: mounts, namespaces, cgroups, links, processes and files.
// The last argument is the result of labToken() from the time when the lab was running.
func traces(t *testing.T, id int, was string) []string {
	t.Helper()
	var out []string
	dir := fmt.Sprintf("/run/fleet-lab/%d", id)
	name := fmt.Sprintf("fleetlab-%d", id)
	if _, err := os.Lstat(dir); err == nil {
		out = append(out, "directory "+dir)
	}

	mounts, err := os.ReadFile("/proc/self/mountinfo")
	must(t, err)
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, dir+"/") || strings.Contains(line, name+"-") {
			out = append(out, "mount "+strings.TrimSpace(line))
		}
	}

	_ = filepath.WalkDir("/sys/fs/cgroup", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == name {
			out = append(out, "cgroup "+path)
		}
		return nil
	})

	if _, err := net.InterfaceByName(name); err == nil {
		out = append(out, "link "+name)
	}

	left, _ := filepath.Glob("/run/systemd/nspawn/*/" + name + "-*")
	for _, path := range left {
		out = append(out, "file "+path)
	}

	procs, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range procs {
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		cmdline, err := os.ReadFile(path)
		if err == nil && (strings.Contains(string(cmdline), dir+"/") || strings.Contains(string(cmdline), dir+"\x00")) && !gone(pid) {
			out = append(out, "process "+itoa(pid)+" "+strings.ReplaceAll(string(cmdline), "\x00", " "))
		}
	}

	if now, err := os.ReadFile(dir + "/token"); err == nil && string(now) != was {
		return nil // another lab uses this number now, so all traces belong to that lab
	}

	return out
}

// labToken returns the token of a running lab. A later lab can get the same number and the same inode, but not the
// same token.
func labToken(t *testing.T, id int) string {
	t.Helper()
	token, err := os.ReadFile(fmt.Sprintf("/run/fleet-lab/%d/token", id))
	must(t, err)
	return string(token)
}

// machineState returns the state of this machine that a lab must restore.
func machineState(t *testing.T) string {
	t.Helper()
	var out strings.Builder
	for _, argv := range [][]string{{"ip", "netns"}, {"ip", "-br", "link"}, {"ip", "route"}, {"ls", "/run"}, {"ls", "/run/systemd"}} {
		got, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: the command failed: %v, %s", argv, err, got)
		}
		for line := range strings.Lines(string(got)) {
			// Skip what belongs to labs, because other tests start and end labs at the same time.
			if !strings.Contains(line, "fleetlab-") && !strings.Contains(line, "10.97.") && line != "fleet-lab\n" && line != "nspawn\n" {
				out.WriteString(strings.TrimSpace(line) + "\n")
			}
		}
	}

	mounts, err := os.ReadFile("/proc/self/mountinfo")
	must(t, err)
	for line := range strings.Lines(string(mounts)) {
		// Skip the mounts of labs, and those in the temporary directories of other tests.
		if !strings.Contains(line, "/run/fleet-lab/") && !strings.Contains(line, " "+os.TempDir()+"/") {
			out.WriteString(line)
		}
	}

	return out.String()
}

// listeners returns the listening IPv4 TCP sockets of the root namespace, as address:port.
func listeners(t *testing.T) map[string]bool {
	t.Helper()
	data, err := os.ReadFile("/proc/net/tcp")
	must(t, err)

	out := map[string]bool{}
	for line := range strings.Lines(string(data)) {
		f := strings.Fields(line)
		if len(f) < 4 || f[3] != "0A" {
			continue
		}

		addr, port, _ := strings.Cut(f[1], ":")
		raw, err := hex.DecodeString(addr)
		must(t, err)
		ip := make(net.IP, 4)
		binary.LittleEndian.PutUint32(ip, binary.BigEndian.Uint32(raw))
		n, err := strconv.ParseUint(port, 16, 16)
		must(t, err)
		out[fmt.Sprintf("%s:%d", ip, n)] = true
	}

	return out
}

func TestCloseLeavesNothing(t *testing.T) {
	lab.Need(t)
	before := machineState(t)
	l := newLab(t)
	h := newHost(t, l, lab.HostSpec{Name: "one", Accounts: []lab.Account{{Name: "odd", Home: "/srv/a home"}}})
	newHost(t, l, lab.HostSpec{Name: "two", Hidden: true, From: []string{"one"}})
	mustSSH(t, l, h, "systemd-run --user -q sleep 3600")
	must(t, h.Suspend()) // a frozen process is the hardest to kill

	was := labToken(t, l.ID())
	if seen := traces(t, l.ID(), was); len(seen) < 5 {
		t.Fatalf("the test does not see the lab: %q", seen)
	}

	began := time.Now()
	must(t, l.Close())
	t.Logf("close took %v", time.Since(began).Round(time.Millisecond))
	if left := traces(t, l.ID(), was); len(left) > 0 {
		t.Errorf("left behind:\n%s", strings.Join(left, "\n"))
	}

	if after := machineState(t); after != before {
		t.Errorf("the lab changed the state of this machine; before:\n%s\nafter:\n%s", before, after)
	}

	must(t, l.Close())
	if _, err := l.Host(bound(t, time.Second), lab.HostSpec{Name: "late"}); err == nil {
		t.Error("a closed lab created a host")
	}
}

// A process of the lab can exit after it was listed, and another test's process can get its ID.
func TestCloseSparesProcessWithReusedID(t *testing.T) {
	lab.Need(t)
	bystander := exec.Command("cat")
	input, err := bystander.StdinPipe()
	must(t, err)
	must(t, bystander.Start())

	// The list of the lab's processes passes through sort.
	tools := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\ngrep . && echo %d | tee %s/listed\n", bystander.Process.Pid, tools)
	must(t, os.WriteFile(tools+"/sort", []byte(script), 0o755))
	path := os.Getenv("PATH")
	t.Setenv("PATH", tools+":"+path)
	l := newLab(t)
	t.Setenv("PATH", path)

	newHost(t, l, lab.HostSpec{Name: "one"})
	unified, _ := filepath.Glob("/sys/fs/cgroup/fleetlab-*/cgroup.kill")
	hybrid, _ := filepath.Glob("/sys/fs/cgroup/unified/fleetlab-*/cgroup.kill")
	must(t, l.Close())
	input.Close()
	ended := bystander.Wait()

	if len(unified)+len(hybrid) == 0 {
		t.Skip("this machine has no cgroup.kill")
	}
	if _, err := os.Stat(tools + "/listed"); err != nil {
		t.Fatalf("the ID was never listed: %v", err)
	}
	if ended != nil {
		t.Errorf("the process outside the lab ended with: %v", ended)
	}
}

// ownerEnv is an environment variable. If it is set, the test binary starts a lab and keeps it
// until the process is killed. The value is the path of a file that the test binary writes when
// the lab is up.
const ownerEnv = "LAB_TEST_OWNER"

func TestOwner(t *testing.T) {
	up := os.Getenv(ownerEnv)
	if up == "" {
		t.Skip("only runs as a child process of other tests")
	}
	l := newLab(t)
	h := newHost(t, l, lab.HostSpec{Name: "orphan"})
	must(t, os.WriteFile(up+".tmp", fmt.Appendf(nil, "%d %d", l.ID(), h.PID()), 0o600))
	must(t, os.Rename(up+".tmp", up))
	<-t.Context().Done()
}

// killedOwner starts a lab in another process, calls before() with the PID of that process, and
// then kills the process. It returns the lab's number, the PID of the host's init and the lab's
// token.
func killedOwner(t *testing.T, before func(owner int)) (id, init int, was string) {
	t.Helper()
	lab.Need(t)
	up := filepath.Join(t.TempDir(), "up")
	owner := exec.Command(os.Args[0], "-test.run=^TestOwner$", "-test.timeout=120s")
	owner.Env = append(os.Environ(), ownerEnv+"="+up)
	must(t, owner.Start())

	eventually(t, func() error {
		data, err := os.ReadFile(up)
		if err == nil {
			_, err = fmt.Sscan(string(data), &id, &init)
		}
		return err
	})

	was = labToken(t, id)
	before(owner.Process.Pid)
	must(t, owner.Process.Kill())
	_ = owner.Wait()
	return id, init, was
}

func TestWatcherCleansUpAfterKilledOwner(t *testing.T) {
	id, init, was := killedOwner(t, func(int) {})
	began := time.Now()
	eventually(t, func() error {
		if left := traces(t, id, was); len(left) > 0 {
			return fmt.Errorf("left behind:\n%s", strings.Join(left, "\n"))
		}
		if !gone(init) {
			return fmt.Errorf("process %d still runs", init)
		}
		return nil
	})

	t.Logf("gone %v after the kill", time.Since(began).Round(time.Millisecond))
}

func TestNextLabCleansUpAfterKilledWatcher(t *testing.T) {
	id, init, _ := killedOwner(t, func(owner int) {
		killed := false
		children, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", owner))
		for _, path := range children {
			data, err := os.ReadFile(path)
			must(t, err)
			for pid := range strings.FieldsSeq(string(data)) {
				cmdline, _ := os.ReadFile("/proc/" + pid + "/cmdline")
				if strings.Contains(string(cmdline), "fleet-lab-watcher") {
					n, _ := strconv.Atoi(pid)
					p, err := os.FindProcess(n)
					must(t, err)
					must(t, p.Kill())
					killed = true
				}
			}
		}

		if !killed {
			t.Fatal("the owner has no watcher")
		}
	})

	newLab(t)
	if !gone(init) {
		t.Error("the dead owner's host still runs")
	}

	labs, err := lab.List()
	must(t, err)
	for _, r := range labs {
		if r.ID == id && !r.Alive() {
			t.Error("the dead owner's lab is still there")
		}
	}
}

func TestTwoLabsCanRunAtOnce(t *testing.T) {
	a := newLab(t)
	b := newLab(t)
	if a.ID() == b.ID() {
		t.Fatal("two labs have the same number")
	}

	ha := newHost(t, a, lab.HostSpec{Name: "same"})
	hb := newHost(t, b, lab.HostSpec{Name: "same"})
	was := labToken(t, a.ID())
	must(t, a.Close())
	mustSSH(t, b, hb, "true")
	if left := traces(t, a.ID(), was); len(left) > 0 {
		t.Errorf("left behind:\n%s", strings.Join(left, "\n"))
	}
	if ha.Addr() == hb.Addr() {
		t.Error("two hosts have the same address")
	}
}

func TestNeedReportsMissingLab(t *testing.T) {
	if lab.Available() == nil {
		t.Log("the lab can run here, so Need must do nothing")
	}
	rec := &recorder{}
	lab.Need(rec)
	if (lab.Available() == nil) != (rec.said == "") {
		t.Errorf("Need reported %q", rec.said)
	}
}

type recorder struct{ said string }

func (r *recorder) Helper()                      {}
func (r *recorder) Skipf(f string, args ...any)  { r.said = fmt.Sprintf(f, args...) }
func (r *recorder) Fatalf(f string, args ...any) { r.said = fmt.Sprintf(f, args...) }

// If a program still tries to connect to a closed lab, its packets must not leave this machine.
func TestClosedLabIsUnreachable(t *testing.T) {
	lab.Need(t)
	must(t, newLab(t).Close())
	const never = "10.97.255.2" // no lab has this address
	if out, err := exec.Command("ip", "route", "get", never).CombinedOutput(); err == nil {
		t.Errorf("packets for a closed lab are sent: %s", out)
	}
}
