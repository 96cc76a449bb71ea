package batch

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
)

func newStore(t *testing.T) *Store {
	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	plane, err := dirs.SaveLogin(t.Context(), "https://a.example", "", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
	if err != nil {
		t.Fatal(err)
	}
	return NewStore(plane)
}

func submissionOf(batch, machine string, argv []wire.Exact) *LocalRecord {
	return &LocalRecord{
		BatchID:           batch,
		Submitter:         "dana",
		SubmittedAt:       time.Now(),
		FirstRoundOrderID: batch,
		OrderID:           batch,
		OrderedMachineIDs: []string{machine},
		Work:              orderspec.Work{Argv: argv}}
}

func commandOf(store *Store, machine, id string) []wire.Exact {
	return store.IndexRecords().Command(wire.OrderRecord{Machine: machine, ID: id, Submitter: "dana"})
}

func TestEachMachineOfBatchHasItsOwnCommand(t *testing.T) {
	store := newStore(t)
	commands := map[string]wire.Exact{wire.NewMachineID(): "backup", wire.NewMachineID(): "report"}
	for machine, program := range commands {
		if err := store.saveRecord(submissionOf("night.1", machine, []wire.Exact{program})); err != nil {
			t.Fatal(err)
		}
	}

	for machine, program := range commands {
		if got := commandOf(store, machine, "night.1"); !slices.Equal(got, []wire.Exact{program}) {
			t.Errorf("got %q, want %q", got, program)
		}
		if got := store.IndexRecords().Command(wire.OrderRecord{Machine: machine, ID: "night.1", Submitter: "mo"}); got != nil {
			t.Errorf("the order of a colleague has the command %q", got)
		}
	}
}

func TestCommandThatReleasedProgramKeptIsFound(t *testing.T) {
	store := newStore(t)
	machine := wire.NewMachineID()
	if err := store.dirs.Records.Create(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(store.dirs.Records.Path(machine+".old"), []byte(`{"id":"old","argv":["backup"]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := commandOf(store, machine, "old"); !slices.Equal(got, []wire.Exact{"backup"}) {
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
		if r := stored.toLocalRecord(""); !slices.Equal(r.Files.Paths(), c.want) || r.Work.Files[0].String() != "b" {
			t.Errorf("%s: paths %q, names %q", name, r.Files.Paths(), r.Work.Files)
		}
	}
}

func TestRecordStoresOnlyPathsThatThisComputerChose(t *testing.T) { // R52
	var foreign orderspec.Work
	if err := json.Unmarshal([]byte(`{"files":["/home/dana/.ssh/key","/"],"files_sha256":"9f"}`), &foreign); err != nil {
		t.Fatal(err)
	}
	for want, files := range map[string]LocalFiles{`"files":["key",""]`: {}, `"files":["/own/key"]`: NewLocalFiles("/own/key")} {
		r := LocalRecord{Work: foreign, Files: files}
		if text, err := json.Marshal(r.toStored()); err != nil || !strings.Contains(string(text), want) || strings.Count(string(text), `"files"`) != 1 {
			t.Errorf("want %s, got %s: %v", want, text, err)
		}
	}
}
