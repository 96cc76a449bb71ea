package cli_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestLinkedMachineNeedsNoPlane(t *testing.T) {
	a := inprocess.NewAgents(t)
	a.Server.Close()
	if _, errOut, exit := a.Run("stop", "web-1"); exit != 0 {
		t.Errorf("stop web-1: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	if _, errOut, exit := a.Run("stop", "web-1", "--dry-run"); exit != 0 || len(a.Opened) != 1 {
		t.Errorf("stop web-1 --dry-run: got exit %v, stderr %q, Opened %v; want exit 0 and 1 entry in Opened", exit, errOut, a.Opened)
	}

	// A label selector needs the plane, because only the plane knows the labels.
	if _, errOut, exit := a.Run("stop", "-l", "env=prod"); exit != fault.Unreachable || len(a.Opened) != 1 {
		t.Errorf("stop -l env=prod: got exit %v, stderr %q, Opened %v; want exit fault.Unreachable and 1 entry in Opened", exit, errOut, a.Opened)
	}
	if _, errOut, exit := a.Run("exec", "-l", "env=prod", "--", "true"); exit != fault.ExecFailure {
		t.Errorf("exec -l env=prod: got exit %v, stderr %q; want exit fault.ExecFailure", exit, errOut)
	}
}

// A name never reaches a machine with a longer name, whether that is stored in a link or at the plane.
func TestNamesAreExact(t *testing.T) {
	a := inprocess.NewAgents(t)
	for _, m := range []string{"web-10", "web-11"} {
		if err := a.State().Links().Save(t.Context(), localstate.Link{
			MachineID:   strings.Replace(clitest.IDWeb, "aaa", "cc"+m[5:], 1),
			MachineName: m,
			Host:        m + ".example",
		}); err != nil {
			t.Fatal(err)
		}
	}

	if err := a.State().Links().Save(t.Context(), localstate.Link{
		MachineID:   strings.Replace(clitest.IDWeb, "aaa", "ddd", 1),
		MachineName: "db-90",
		Host:        "db-90.example",
	}); err != nil {
		t.Fatal(err)
	}

	if err := a.State().Links().Remove(t.Context(), clitest.IDWeb); err != nil {
		t.Fatal(err)
	}
	if err := a.State().Links().Remove(t.Context(), a.Machines[1].ID); err != nil {
		t.Fatal(err)
	}

	for _, x := range []struct {
		line string
		exit int
		says string
	}{
		{"exec web-1 -- true", fault.ExecFailure, "no SSH destination is known for web-1\n"}, // the names of two links start with web-1
		{"exec db-9 -- true", fault.ExecFailure, "no SSH destination is known for db-9\n"},   // the name of one link starts with db-9
		{"stop db-9", fault.NotFound, "no SSH destination is known for db-9\n"},
		{"stop web-1", fault.NotFound, "no SSH destination is known for web-1\n"},
		{"stop db-90", 0, ""},
		{"stop web-10", 0, ""},
		{"stop web", fault.NotFound, "did you mean web-1 or web-2?"},
		{"stop db", fault.NotFound, "did you mean db-9?"},
	} {
		a.Opened = nil
		_, errOut, exit := a.Run(strings.Fields(x.line)...)
		if exit != x.exit || !strings.Contains(errOut, x.says) || exit != 0 && a.Opened != nil {
			t.Errorf("%s: exit %d, opened %v: %s", x.line, exit, a.Opened, errOut)
		}
	}

	a.Server.Close()
	a.Opened = nil
	if _, errOut, exit := a.Run("stop", "db"); exit != fault.NotFound || a.Opened != nil || !strings.Contains(errOut, "did you mean db-90?") {
		t.Errorf("exit %d, opened %v: %s", exit, a.Opened, errOut)
	}

	if _, errOut, exit := a.Run("stop", "web-1"); exit != fault.NotFound || a.Opened != nil {
		t.Errorf("exit %d, opened %v: %s", exit, a.Opened, errOut)
	}
}

func TestDryRunConnectsToNothing(t *testing.T) {
	a := inprocess.NewAgents(t)
	for _, line := range []string{"stop --all", "start --all", "drain --all",
		"undrain --all", "sessions --all", "logs --all", "exec --all -- true", "logs web-1"} {
		before, after, _ := strings.Cut(line, " --")
		words := append(strings.Fields(before), "--dry-run")
		if out, errOut, exit := a.Run(append(words, strings.Fields("--"+after)...)...); after != "" && (exit != 0 || strings.Count(out, "would ") != 3) {
			t.Errorf("%s: exit %d: %s%s", line, exit, out, errOut)
		}
	}

	if len(a.Opened) != 0 {
		t.Errorf("Opened = %v, want nothing", a.Opened)
	}
}

// A machine was renamed at the plane, and another machine got its old name. The link of the first
// machine still has the old name.
func TestStaleLinkNameIsNotUninstalled(t *testing.T) {
	a := inprocess.NewAgents(t)
	a.Machines[0].Name, a.Machines[2].Name = "old-web", "web-1" // web-1 was renamed, and web-2 got its old name
	find := func(word string) (lookup.Machine, error) {
		app := &command.App{Name: "fleet", GlobalFlags: cmdflags.CommonFlags()}
		var m lookup.Machine
		var err error
		app.Commands = []*command.Command{{Name: "find", Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			m, err = fanout.ResolveMachineExactly(ctx, c, word)
			return nil
		})}}
		app.Main([]string{"fleet", "find"}, command.IO{Stderr: &bytes.Buffer{}, Getenv: a.Getenv})
		return m, err
	}

	if m, err := find("web-1"); fault.Of(err) == nil || fault.Of(err).Code != "ambiguous" {
		t.Errorf(`find("web-1"): got %+v, error %v; want an ambiguous name`, m, err)
	}
	if m, err := find(clitest.IDWeb); err != nil || m.Link == nil {
		t.Errorf("find(clitest.IDWeb): got %+v, error %v; want Link set and no error", m, err)
	}
	if m, err := find("db-9"); err != nil || m.Link == nil || m.Link.Host != "db-9.example" {
		t.Errorf(`find("db-9"): got %+v, error %v; want Link set, Link.Host = "db-9.example" and no error`, m, err)
	}

	if _, err := find("db"); fault.Of(err) == nil || fault.Of(err).ExitStatus != fault.NotFound {
		t.Error("a prefix was taken: ", err)
	}

	a.Server.Close()
	if _, err := find("db-9"); fault.Of(err) == nil || fault.Of(err).ExitStatus != fault.Unreachable {
		t.Error("a name that only the link vouches for was taken: ", err)
	}
}
