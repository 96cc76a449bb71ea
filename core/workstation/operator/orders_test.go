package operator

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestAddressIsKeptAfterPlaneMoves(t *testing.T) {
	d := dirs(t)
	p := login(t, d, "https://a.example", time.Now().Add(time.Hour))
	id := wire.NewMachineID()
	want := Address{Name: "laptop", Value: "aa.age1", Version: "2.0.0"}
	if a, err := p.Address(id); err != nil || a != (Address{}) {
		t.Fatalf("%+v, %v", a, err)
	}
	if err := p.KeepAddress(id, want); err != nil {
		t.Fatal(err)
	}
	st, err := os.Stat(filepath.Join(p.dir, addressDir, id))
	if err != nil || st.Mode().Perm() != 0o600 {
		t.Error(st, err)
	}
	if err := p.KeepAddress("../session", want); err == nil {
		t.Error("a path is accepted as a machine ID")
	}
	if err := p.Follow(t.Context(), d, "https://b.example"); err != nil {
		t.Fatal(err)
	}
	if p, err = d.OpenPlane("https://b.example"); err != nil {
		t.Fatal(err)
	}
	if a, err := p.Address(id); err != nil || a != want {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestCommandsOfOldOrdersAreRemoved(t *testing.T) {
	p := login(t, dirs(t), "https://a.example", time.Now().Add(time.Hour))
	id, now := wire.NewMachineID(), time.Now()
	keep := func(order string, size int, age time.Duration) {
		t.Helper()
		s := submissionOf(order, id, []wire.Exact{"backup", wire.Exact(make([]byte, size))})
		if err := p.KeepSubmission(s); err != nil {
			t.Fatal(err)
		}
		at := now.Add(-age)
		if err := os.Chtimes(filepath.Join(p.dir, submittedDir, s.file), at, at); err != nil {
			t.Fatal(err)
		}
	}
	keep("new", 0, time.Hour)
	keep("old", 0, submittedFor+time.Hour)
	for i := range 4 { // the size is divided by 6, because JSON encodes a zero byte in six characters
		keep(fmt.Sprint("large-", i), submittedBytes/6/3, 2*time.Hour+time.Duration(i)*time.Minute)
	}
	if err := p.SweepSubmitted(now); err != nil {
		t.Fatal(err)
	}
	for order, want := range map[string]bool{"new": true, "old": false, "large-0": true, "large-1": true, "large-3": false, "NEW": false} {
		if got := commandOf(p, id, order); (got != nil) != want {
			t.Errorf("%s is kept: %v, want %v", order, got != nil, want)
		}
	}
}

func submissionOf(batch, machine string, argv []wire.Exact) *LocalRecord {
	return &LocalRecord{Submission: Submission{Batch: batch, Submitter: "dana", At: time.Now(), FirstOrder: batch, Order: batch, Machines: []string{machine}, Work: Work{Argv: argv}}}
}

func commandOf(p *Plane, machine, id string) []wire.Exact {
	return p.Submissions().Command(wire.OrderRecord{Machine: machine, ID: id, Submitter: "dana"})
}

func TestEachMachineOfBatchHasItsOwnCommand(t *testing.T) {
	p := login(t, dirs(t), "https://a.example", time.Now().Add(time.Hour))
	commands := map[string]wire.Exact{wire.NewMachineID(): "backup", wire.NewMachineID(): "report"}
	for machine, program := range commands {
		if err := p.KeepSubmission(submissionOf("night.1", machine, []wire.Exact{program})); err != nil {
			t.Fatal(err)
		}
	}
	for machine, program := range commands {
		if got := commandOf(p, machine, "night.1"); !slices.Equal(got, []wire.Exact{program}) {
			t.Errorf("got %q, want %q", got, program)
		}
		if got := p.Submissions().Command(wire.OrderRecord{Machine: machine, ID: "night.1", Submitter: "mo"}); got != nil {
			t.Errorf("the order of a colleague has the command %q", got)
		}
	}
}

func TestCommandThatReleasedProgramKeptIsFound(t *testing.T) {
	p := login(t, dirs(t), "https://a.example", time.Now().Add(time.Hour))
	machine := wire.NewMachineID()
	dir, err := p.subdir(submittedDir)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, machine+".old"), []byte(`{"id":"old","argv":["backup"]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := commandOf(p, machine, "old"); !slices.Equal(got, []wire.Exact{"backup"}) {
		t.Errorf("got %q", got)
	}
}

func TestOnlyOwnChoiceOfFilesIsReadAgain(t *testing.T) { // R52
	for name, c := range map[string]struct {
		work string
		want []string
	}{
		"own files":      {`"files":["/a/b","/c"],"files_sha256":"9f"`, []string{"/a/b", "/c"}},
		"names":          {`"files":["b"],"files_sha256":"9f"`, nil},
		"one relative":   {`"files":["/a/b",".ssh/key"],"files_sha256":"9f"`, nil},
		"without digest": {`"files":["/a/b"]`, nil},
	} {
		var stored storedRecord
		if err := json.Unmarshal([]byte(`{"work":{`+c.work+`}}`), &stored); err != nil {
			t.Fatal(err)
		}
		if r := stored.record(""); !slices.Equal(r.Files.Paths(), c.want) || r.Work.Files[0].String() != "b" {
			t.Errorf("%s: paths %q, names %q", name, r.Files.Paths(), r.Work.Files)
		}
	}
}

func TestRecordStoresOnlyPathsThatThisComputerChose(t *testing.T) { // R52
	var foreign Work
	if err := json.Unmarshal([]byte(`{"files":["/home/dana/.ssh/key"],"files_sha256":"9f"}`), &foreign); err != nil {
		t.Fatal(err)
	}
	for want, files := range map[string]LocalFiles{`"files":["key"]`: {}, `"files":["/own/key"]`: ChooseFiles("/own/key")} {
		r := LocalRecord{Submission: Submission{Work: foreign}, Files: files}
		if text, err := json.Marshal(r.stored()); err != nil || !strings.Contains(string(text), want) || strings.Count(string(text), `"files"`) != 1 {
			t.Errorf("want %s, got %s: %v", want, text, err)
		}
	}
}
