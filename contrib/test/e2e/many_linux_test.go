//go:build integration

package e2e

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// many is the parsed --jsonl output of a command on many machines.
type many struct {
	outputs []wire.OutputLine
	results map[string]wire.Result
	sum     wire.Summary
}

func parseMany(t *testing.T, out string) many {
	t.Helper()
	m := many{results: map[string]wire.Result{}}
	lines := strings.Split(strings.TrimSpace(out), "\n")
	for i, l := range lines {
		var kind struct{ Schema, Stream string }
		if err := json.Unmarshal([]byte(l), &kind); err != nil {
			t.Fatalf("cannot parse a line: %v: %s", err, l)
		}

		var err error
		switch {
		case kind.Schema == wire.SchemaSummary:
			if err = json.Unmarshal([]byte(l), &m.sum); i != len(lines)-1 {
				t.Errorf("the summary is not the last line: %s", out)
			}
		case kind.Stream != "":
			var o wire.OutputLine
			err = json.Unmarshal([]byte(l), &o)
			m.outputs = append(m.outputs, o)
		case kind.Schema == "":
			var r wire.Result
			err = json.Unmarshal([]byte(l), &r)
			m.results[r.Name] = r
		}
		if err != nil {
			t.Fatalf("cannot parse a line: %v: %s", err, l)
		}
	}

	if m.sum.Schema == "" {
		t.Errorf("the output has no summary: %s", out)
	}

	return m
}

func sortedLines(s string) string {
	l := strings.SplitAfter(s, "\n")
	slices.Sort(l)
	return strings.Join(l, "")
}

// TestCommandsOnManyMachines runs commands on the machines of two accounts on one host.
func TestCommandsOnManyMachines(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.install(h, "dana", "box-1", "--label", "env=prod")
	w.install(h, "erin", "box-2", "--label", "env=prod")
	accepted := func() string {
		return w.sh(h, "root", "journalctl --sync; journalctl --no-pager -q | grep -c 'Accepted publickey'")
	}

	w.checkAccountsSeparated(h, dataGlob, strings.ReplaceAll(dataGlob, "/home/dana/", "/home/erin/"))

	t.Run("exec starts each line with the machine's name", func(t *testing.T) {
		r := w.run("fleet", "exec", "-l", "env=prod", "--", "sh", "-c", "id -un; echo oops >&2")
		if r.exit != 0 || sortedLines(r.out) != "box-1: dana\nbox-2: erin\n" ||
			sortedLines(r.err) != "2 ok, 0 failed\nbox-1: oops\nbox-2: oops\n" {
			t.Errorf("want the output of both machines and a summary, got %s", r)
		}
	})

	t.Run("a failure does not hide other results", func(t *testing.T) {
		r := w.fails(3, "box-2: exit status 4\nfailed: box-2\nto retry on these machines: fleet exec box-2 ",
			"exec", "--all", "--parallel", "1", "--", "sh", "-c", "echo here; test $(id -un) = dana || exit 4")
		if r.out != "box-1: here\nbox-2: here\n" {
			t.Errorf("want the output of both machines, got %s", r)
		}

		r = w.fails(3, "", "exec", "--all", "--jsonl", "--", "sh", "-c", `printf '\377\000%s' $(id -un); test $(id -un) = dana || exit 4`)
		m := parseMany(t, r.out)
		if m.sum.OK != 1 || m.sum.Failed != 1 || !m.results["box-1"].OK ||
			m.results["box-2"].ExitCode != 4 || m.results["box-2"].Error != nil || len(m.outputs) != 2 {
			t.Errorf("want one success, one failure with exit 4 and two outputs, got %s", r)
		}

		for _, o := range m.outputs {
			account := map[string]string{"box-1": "dana", "box-2": "erin"}[o.Name]
			if o.Data != "" || string(o.DataB64) != "\xff\x00"+account || !strings.Contains(r.out, base64.StdEncoding.EncodeToString(o.DataB64)) {
				t.Errorf("want the exact bytes in base64, got %+v", o)
			}
		}

		if r := w.run("fleet", "exec", "--jsonl", "box-2", "--", "sh", "-c", "exit 9"); r.exit != 9 || strings.Count(r.out, "\n") != 1 ||
			!strings.Contains(r.out, `"name":"box-2","ok":false,"exit":9,"error":null,"machine_id":`) {
			t.Errorf("want exit 9 and one line with the result, got %s", r)
		}
	})

	t.Run("large output arrives completely", func(t *testing.T) {
		const line = "0123456789012345678901234567890123456789012345678901234567890123456789\n"
		r := w.run("fleet", "exec", "--all", "--", "sh", "-c", "yes "+strings.TrimSpace(line)+" | head -n 200000")
		if r.exit != 0 || r.err != "2 ok, 0 failed\n" || strings.Count(r.out, "box-1: "+line) != 200000 || strings.Count(r.out, "box-2: "+line) != 200000 ||
			len(r.out) != 400000*len("box-1: "+line) {
			t.Errorf("exit %d, %d bytes: %s", r.exit, len(r.out), r.err)
		}
	})

	t.Run("--max-failed stops after the first failure", func(t *testing.T) {
		r := w.fails(3, "", "exec", "--all", "--parallel", "1", "--max-failed", "1", "--jsonl", "--", "false")
		m := parseMany(t, r.out)
		if m.sum.OK != 0 || m.sum.Failed != 1 || m.sum.NotBegun != 1 || m.results["box-2"].Status != wire.StatusNotBegun {
			t.Errorf("want one failure, and one machine that was not tried, got %s", r)
		}
	})

	t.Run("a dry run connects to no machine", func(t *testing.T) {
		before := accepted()
		for _, c := range []string{
			"exec --all --dry-run -- false",
			"stop --all --dry-run",
			"update --all --dry-run",
			"uninstall --all --dry-run",
			"uninstall box-1 box-2 --dry-run",
			"delete --all --dry-run",
			"label --all --dry-run env=test",
			"logs --all -f --dry-run --parallel 1",
			"drain -l env=prod --dry-run",
		} {
			if r := w.run("fleet", strings.Fields(c)...); r.exit != 0 || strings.Count(r.out, "  would ") != 2 ||
				!strings.Contains(r.err, "dry run, nothing was done: 2 ok, 0 failed\n") {
				t.Errorf("%s: want two actions that are not done, got %s", c, r)
			}
		}

		if after := accepted(); after != before {
			t.Errorf("the host has accepted %s logins before the dry runs and %s after them", before, after)
		}
		if m := w.machines(); len(m) != 2 || m[0].Labels["env"] != "prod" || w.present(m[0].ID).Lifecycle.State != wire.LifecycleRunning {
			t.Errorf("want two running machines with the label, got %+v", m)
		}
	})

	t.Run("flags for one machine are refused", func(t *testing.T) {
		w.fails(2, "-t works with a single machine only", "exec", "--all", "-t", "--", "cat")
		w.fails(2, "runs until it is interrupted", "logs", "--all", "-f", "--parallel", "1")
		w.fails(2, "needs --yes", "uninstall", "--all")
		w.fails(5, "did you mean box-1 or box-2?", "uninstall", "box-")
		w.fails(5, "did you mean", "stop", "box", "--json")
	})

	t.Run("stop, start, restart, drain", func(t *testing.T) {
		both := func(words string, args ...string) {
			t.Helper()
			r := w.run("fleet", args...)
			lines := strings.Split(strings.TrimSpace(r.out), "\n")
			if r.exit != 0 || len(lines) != 2 || !regexp.MustCompile("^box-1  "+words).MatchString(lines[0]) ||
				!regexp.MustCompile("^box-2  "+words).MatchString(lines[1]) || !strings.HasSuffix(r.err, "2 ok, 0 failed\n") {
				t.Errorf("fleet %v: want %q for both machines, got %s", args, words, r)
			}
		}

		both("draining, 0 sessions run", "drain", "--all", "--wait")
		both("running", "undrain", "--all")
		both("running", "restart", "-l", "env=prod")
		both("stopped", "stop", "--all")
		both("(present|absent)  stopped  ", "wait", "--all", "--for", "stopped", "--timeout", longTimeout)
		both("running", "start", "--lifecycle", "stopped")
		both("present  running  ready", "wait", "--all", "--for", "ready", "--timeout", longTimeout) // a machine can be present before its new agent checks in
		both("present  running  ", "wait", "--all", "--for", "present", "--timeout", longTimeout)
		both("labelled", "label", "--all", "tier=front")
		both("s_", "exec", "--all", "--detach", "--", "true")
		w.fails(8, "0 ok, 2 failed", "wait", "--all", "--for", "stopped", "--timeout", "100ms")
	})

	t.Run("logs and sessions", func(t *testing.T) {
		r := w.run("fleet", "logs", "--all", "-n", "1")
		if lines := strings.Split(sortedLines(r.out), "\n"); r.exit != 0 || len(lines) != 3 ||
			!strings.HasPrefix(lines[0], "box-1: ") || !strings.HasPrefix(lines[1], "box-2: ") {
			t.Errorf("want one line from each machine, got %s", r)
		}

		m := parseMany(t, w.must("fleet", "logs", "--all", "-n", "1", "--jsonl"))
		if len(m.outputs) != 2 || m.sum.OK != 2 {
			t.Errorf("want one line from each machine, got %+v", m)
		}

		r = w.run("fleet", "sessions", "--all")
		if r.exit != 0 || !strings.HasPrefix(r.out, "NAME ") || !strings.Contains(r.out, "\nbox-1 ") || !strings.Contains(r.out, "\nbox-2 ") {
			t.Errorf("want a table with both machines, got %s", r)
		}

		out := w.must("fleet", "sessions", "--all", "--jsonl")
		if m := parseMany(t, out); m.sum.OK != 2 || !strings.Contains(out, `{"schema":"fleet.session/v1"`) {
			t.Errorf("want the sessions of both machines, got %s", out)
		}
	})

	t.Run("an interrupt goes to every command", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
		defer cancel()

		c := w.cmd(ctx, "fleet", "exec", "--all", "--jsonl", "--", "sh", "-c", "echo up; exec sleep 600")
		var out lockedBuffer
		c.Stdout = &out
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}

		w.poll("both commands", func() error {
			if n := strings.Count(out.String(), `"data":"up\n"`); n != 2 {
				return fmt.Errorf("%d commands run", n)
			}
			return nil
		})

		c.Process.Signal(syscall.SIGINT)
		c.Wait()
		m := parseMany(t, out.String())
		if c.ProcessState.ExitCode() != 130 || m.sum.Failed != 2 || m.results["box-1"].ExitCode != 130 || m.results["box-2"].ExitCode != 130 {
			t.Errorf("want exit 130 for the command and both machines, got exit %d: %s", c.ProcessState.ExitCode(), out.String())
		}

		if r := w.run("fleet", "exec", "box-1", "--", "pgrep", "-x", "sleep"); r.exit != 1 {
			t.Error("the command still runs: ", r)
		}
	})

	t.Run("a stopped machine does not affect the others", func(t *testing.T) {
		w.must("fleet", "stop", "box-2")
		w.nothing(h, "erin", "pgrep -u erin -x agentd") // wait for the exit, because the agent answers requests until then
		r := w.fails(3, "", "exec", "--all", "--jsonl", "--", "true")
		if m := parseMany(t, r.out); !m.results["box-1"].OK || m.results["box-2"].ExitCode != 255 || m.results["box-2"].Error.Code != "stopped" {
			t.Errorf("want a success, and an error because box-2 is stopped, got %s", r)
		}
		w.must("fleet", "start", "box-2")
		w.must("fleet", "wait", "box-2", "--timeout", longTimeout)
	})

	t.Run("update, rollback, uninstall", func(t *testing.T) {
		var doc wire.Results
		if err := json.Unmarshal([]byte(w.must("fleet", "update", "box-2", "box-1", "--json")), &doc); err != nil ||
			doc.Schema != wire.SchemaResults || doc.OK != 2 || len(doc.Results) != 2 || doc.Results[0].Name != "box-1" || doc.Results[0].JSONDocument == nil {
			t.Errorf("want two results in the order of the names, got %+v %v", doc, err)
		}

		r := w.fails(3, "", "rollback", "--all", "--jsonl")
		if m := parseMany(t, r.out); m.sum.Failed != 2 || m.results["box-1"].Error.Code != "no_former_version" {
			t.Errorf("want two failures, because there is no former version, got %s", r)
		}

		w.must("fleet", "host", "unlink", "box-2")
		w.must("fleet", "rename", "box-2", "box")

		// The second machine is now called "box" and has no link. fleet must not treat this name as an abbreviation
		// of box-1, which has a link.
		if r := w.run("fleet", "exec", "box", "--", "true"); r.exit != 255 || !strings.Contains(r.err, "no SSH destination is known for box\n") {
			t.Errorf("want exit 255, because box has no SSH destination, got %s", r)
		}

		w.must("fleet", "rename", "box", "box-2")
		w.fails(255, "was deleted or renamed", "exec", "box", "--", "true")
		w.fails(255, "did you mean box-1", "exec", "bo", "--", "true")

		r = w.fails(3, "", "uninstall", "--all", "--yes", "--jsonl")
		if m := parseMany(t, r.out); m.sum.OK != 1 || m.results["box-2"].Error.Code != "no_destination" || m.results["box-2"].ExitCode != 5 {
			t.Errorf("want one success, and one failure without an SSH destination, got %s", r)
		}

		if m := w.machines(); len(m) != 1 || m[0].Name != "box-2" {
			t.Errorf("want only box-2, got %+v", m)
		}
	})
}
