package fanout

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestStrictOutputIsAlwaysAString(t *testing.T) {
	const latin1, exact = "J\xfcrgen", `"SvxyZ2Vu"`
	for name, tc := range map[string]struct {
		call command.Call
		want string
	}{
		"json":         {command.Call{JSON: true}, `"stdout":{"b64":` + exact + `},`},
		"jsonl":        {command.Call{JSONLines: true}, `"stream":"stdout","data_b64":` + exact},
		"strict json":  {command.Call{JSON: true, Strict: true}, "\"stdout\":\"J\uFFFDrgen\"," + `"stdout_b64":` + exact + `,"stderr":""}`},
		"strict jsonl": {command.Call{JSONLines: true, Strict: true}, "\"data\":\"J\uFFFDrgen\"," + `"data_b64":` + exact},
	} {
		var out strings.Builder
		tc.call.Stdout = command.NewText(&out)
		tc.call.Stderr = command.NewText(&out)
		tc.call.Getenv = func(string) string { return "" }
		report := NewReporter(factory.CallOf(&tc.call), []lookup.Machine{{ID: "m_a"}}, Layout{StreamsOutput: true})
		one, flush := report.NewMachineCall(0)
		one.RawOut.Write([]byte(latin1))
		flush()
		report.AddResult(0, Result{})
		if err := report.PrintSummary(SummaryOptions{}); err != nil {
			t.Fatal(err)
		}

		if got := strings.Join(strings.Fields(out.String()), ""); !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func TestTimeLimitIsBrokenOnlyByDefault(t *testing.T) {
	timedOut := wire.Result{Error: &wire.CLIErrorDetail{Code: "timed_out", ExitCode: fault.NotYet}}
	notYet := wire.Result{Error: &wire.CLIErrorDetail{Code: "not_yet", ExitCode: fault.NotYet}}
	for name, tc := range map[string]struct {
		selection Selection
		result    wire.Result
		want      bool
	}{
		"time limit":                 {Selection{}, timedOut, true},
		"time limit of a wait":       {Selection{Spec: CommandSpec{WaitsForMachines: true}}, notYet, false},
		"strict time limit":          {Selection{strict: true}, timedOut, false},
		"strict, the command said 8": {Selection{strict: true}, wire.Result{ExitCode: 8}, true},
		"strict, unreachable":        {Selection{strict: true}, wire.Result{Error: &wire.CLIErrorDetail{ExitCode: fault.Unreachable}}, true},
	} {
		if got := tc.selection.causesPartialExit(tc.result); got != tc.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestStrictJSONWarnsOfCutOutput(t *testing.T) {
	for _, row := range []struct {
		strict, warns bool
		size          int
	}{{true, true, maxCollected + 1}, {true, false, maxCollected}, {false, false, maxCollected + 1}} {
		var notes strings.Builder
		call := &command.Call{JSON: true, Strict: row.strict, Stdout: command.NewText(io.Discard), Stderr: command.NewText(&notes),
			Getenv: func(string) string { return "" }}
		report := NewReporter(factory.CallOf(call), []lookup.Machine{{ID: "m_b", Name: "web"}, {ID: "m_a", Name: "db"}}, Layout{StreamsOutput: true})
		one, flush := report.NewMachineCall(0)
		one.RawOut.Write(bytes.Repeat([]byte("x"), row.size))
		flush()
		report.AddResult(0, Result{})
		report.AddResult(1, Result{})

		err := report.PrintSummary(SummaryOptions{})
		warned := strings.Contains(notes.String(), "output of "+one.Name+" is incomplete") && strings.Contains(notes.String(), "--jsonl")
		if err != nil || warned != row.warns {
			t.Errorf("%+v: got %q, %v", row, notes.String(), err)
		}
	}
}
