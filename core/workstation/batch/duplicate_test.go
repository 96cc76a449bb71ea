package batch

import (
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestJobRepeatsOnlyTheSameCommand(t *testing.T) {
	build := func(content string) LocalFiles {
		path := t.TempDir() + "/app"
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return NewLocalFiles(path)
	}

	for name, c := range map[string]struct {
		change func(*Job)
		want   bool
	}{
		"identical":        {func(*Job) {}, true},
		"a machine less":   {func(j *Job) { j.Machines = j.Machines[1:] }, true},
		"another machine":  {func(j *Job) { j.Machines[0].ID = "web" }, false},
		"a changed script": {func(j *Job) { j.Work.Script = []byte("false") }, false},
		"another window":   {func(j *Job) { j.Work.Window = "02:00-04:00" }, false},
		"a new build":      {func(j *Job) { j.AttachFiles(build("v2")) }, false},
		"a variable":       {func(j *Job) { j.SecretInputs.Env = map[string]wire.Exact{"V": "2"} }, false},
	} {
		job := Job{Work: orderspec.Work{Script: []byte("true")}, Machines: []lookup.Machine{{ID: "db1"}, {ID: "db2"}, {ID: "db3"}}}
		job.AttachFiles(build("v1"))
		earlier := Submission{Work: job.Work, OrderedMachineIDs: []string{"db1", "db2"}, MissedMachines: []wire.MachineSortKey{{ID: "db3"}}}
		earlier.Work.FilesSHA256, _ = FilesDigest(job.Files)
		c.change(&job)
		if got := job.hasSameCommandAndMachines(&earlier) && job.hasSameFiles(&earlier); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestOnlyOrdersThatCanRunOverlap(t *testing.T) {
	waits := func(reason string) wire.OrderRecord {
		return wire.OrderRecord{State: wire.OrderWaiting, WaitsFor: []string{reason}}
	}

	for name, c := range map[string]struct {
		order    wire.OrderRecord
		replaces string
		want     bool
	}{
		"running":                  {order: wire.OrderRecord{State: wire.OrderRunning}, want: true},
		"running, with --replaces": {order: wire.OrderRecord{State: wire.OrderRunning}, replaces: "job", want: true},
		"silent":                   {order: wire.OrderRecord{State: wire.OrderRunning, Silent: true}},
		"done":                     {order: wire.OrderRecord{State: wire.OrderDone}},
		"not back yet":             {order: wire.OrderRecord{State: wire.OrderDone, Awaits: wire.AwaitsCheckIn}, want: true},
		"tonight":                  {order: waits(wire.OrderOutsideWindow), want: true},
		"tonight, with --replaces": {order: waits(wire.OrderOutsideWindow), replaces: "job"},
		"a sleeping laptop":        {order: waits(wire.Absent)},
	} {
		job := Job{Work: orderspec.Work{Replaces: c.replaces}}
		if got := job.mayOverlapInTime(c.order); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestOnlyOrdersOfSelectedMachinesOverlap(t *testing.T) {
	orders := []wire.OrderRecord{
		{Machine: "failed", State: wire.OrderDone, Exit: new(1)},
		{Machine: "running", State: wire.OrderRunning},
	}

	for _, c := range []struct {
		name     string
		machines []lookup.Machine
		want     bool
	}{
		{"only failed machines", []lookup.Machine{{ID: "failed"}}, false},
		{"a machine that got no order", []lookup.Machine{{ID: "failed"}, {ID: "missed"}}, false},
		{"a machine that is still running", []lookup.Machine{{ID: "failed"}, {ID: "running"}}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			job := Job{Machines: c.machines}
			if got := job.sharesMachineWithOpenOrder(orders); got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
		})
	}
}
